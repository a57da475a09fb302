// Elements and texts that all parts of the page use. Data from the network is inserted only as text nodes, never as HTML.

const $ = id => document.getElementById(id)
const make = (tag, cls, ...inside) => {
  const node = document.createElement(tag)
  if (cls) node.className = cls
  node.append(...inside)
  return node
}
// Keeps right-to-left text from reordering its neighbours.
const name = text => make('bdi', '', text)
const number = n => n.toLocaleString('en')
const plural = (n, what) => n === 1 ? `1 ${what}` : `${number(n)} ${what}s`
const duration = s => s < 60 ? `${s} s` : s < 3600 ? `${s / 60 | 0} min` : s < 172800 ? `${s / 3600 | 0} h` : `${s / 86400 | 0} days`
const clock = at => at.toLocaleString('en-GB', at.toDateString() === new Date().toDateString()
  ? { timeStyle: 'medium' } : { day: 'numeric', month: 'short', hour: '2-digit', minute: '2-digit' })
const trip = us => us == null ? '–' : us < 9950 ? `${(us / 1000).toPrecision(2)} ms` : `${Math.round(us / 1000)} ms`

// Returns the symbol of a state, with the state's name for screen readers.
function mark(state) {
  const node = make('span', `mark ${state}`)
  node.setAttribute('role', 'img')
  node.setAttribute('aria-label', state)
  return node
}

// Puts commas and an 'and' between the names; `more` members have no name in the list.
function listed(names, more) {
  const last = more ? [`${number(more)} more`] : names.length > 1 ? [name(names.at(-1))] : []
  const first = (last.length && !more ? names.slice(0, -1) : names).flatMap((text, i) => i ? [', ', name(text)] : [name(text)])
  return last.length ? [...first, ' and ', ...last] : first
}
