// The members with their filters.

const ORDER = { failed: 0, leaving: 1, alive: 2, left: 3 }
// The agent recognises checks and elections by the values of their tags (highlights.rs).
const URGENCY = { critical: 0, warning: 1, leader: 2, none: 3 }
// The list begins short, so that the parts below it are within reach. More rows at once would stall a phone.
const FIRST_ROWS = 25, MORE_ROWS = 1000
// A longer name or address may be broken into lines, so that it leaves room for the tags.
const MAX_UNBROKEN_LENGTH = 24
const collator = new Intl.Collator('en', { numeric: true })

let members = [], byName = new Map(), me = null, chosen = null
// Filters: a status, the words in the search field, and the subject of a tag or of a row above the members.
let status = '', words = [], subject = null
let sort = { by: 'status', up: true }, maxRows = FIRST_ROWS

const urgency = kind => URGENCY[kind || 'none']
const failingCheck = member => ['critical', 'warning'][member.urgency] || ''
const countWithStatus = state => members.filter(member => member.status === state).length
// An outdated tag would show a failed member as healthy, or as a leader.
const currentTags = member => [...member.tags].filter(([key]) => !member.outdated.includes(key))
const hasTag = (member, tag) => currentTags(member).some(pair => pair.join('=') === tag)
const fits = member => (!status || member.status === status) && (!subject || subject.test(member))
  && words.every(word => member.words.includes(word))

// Takes over the members of a response. Known members keep their places on the map.
function readMembers(data) {
  const known = byName
  byName = new Map()
  members = data.members.map(received => {
    const member = Object.assign(known.get(received.name) || {}, { rtt: null, at: null, highlights: {}, failing_ports: [], outdated: [] }, received)
    member.tags = new Map(Object.entries(member.tags))
    member.highlights = new Map(Object.entries(member.highlights))
    member.urgency = Math.min(URGENCY.none, ...[...member.highlights.values()].map(urgency))
    member.words = [member.name, member.addr, member.status, ...currentTags(member).map(tag => tag.join('='))].join('\n').toLowerCase()
    byName.set(member.name, member)
    return member
  })
  me = byName.get(data.me)
  chosen = byName.get(chosen?.name) || null
}

function describeMembers() {
  const [failed, alive, leaving] = ['failed', 'alive', 'leaving'].map(countWithStatus), all = failed + alive + leaving
  return failed ? `${number(failed)} of ${plural(all, 'member')} ${failed === 1 ? 'has' : 'have'} failed`
    : all === 1 ? 'This agent is the only member'
    : leaving ? `${plural(alive, 'member')} alive, ${number(leaving)} leaving` : `All ${plural(all, 'member')} are alive`
}

const counters = ['alive', 'leaving', 'failed', 'left'].map(state => {
  const text = make('span', ''), button = make('button', '', make('span', `mark ${state}`), text), item = make('li', '', button)
  button.addEventListener('click', () => narrow(status === state ? '' : state, $('filter').value))
  $('counts').append(item)
  return { state, text, button, item }
})

for (const [by, title] of [['name', 'Name'], ['status', 'Status'], ['since', 'For'], ['rtt', 'Round trip'], ['addr', 'Address'], ['', 'Tags']]) {
  const heading = make('th', by === 'rtt' || by === 'since' ? 'number' : '', by ? make('button', '', title) : title)
  heading.scope = 'col'
  $('head').append(heading)
  if (by === sort.by) heading.setAttribute('aria-sort', 'ascending')
  if (by) heading.firstChild.addEventListener('click', () => {
    sort = { by, up: sort.by !== by || !sort.up }
    for (const other of $('head').children) other.removeAttribute('aria-sort')
    heading.setAttribute('aria-sort', sort.up ? 'ascending' : 'descending')
    showMembers()
  })
}

function compare(a, b) {
  const { by, up } = sort, sign = up ? 1 : -1
  const byNumber = (x, y) => x == null || y == null ? (x == null) - (y == null) : (x - y) * sign
  const first = by === 'rtt' || by === 'since' ? byNumber(a[by], b[by])
    : by === 'status' ? (ORDER[a.status] - ORDER[b.status]) * sign || (a.status === 'failed' ? a.since - b.since : a.urgency - b.urgency)
    : collator.compare(a[by], b[by]) * sign
  return first || collator.compare(a.name, b.name)
}

function showMembers() {
  for (const { state, text, button, item } of counters) {
    const count = countWithStatus(state)
    update(text, [`${number(count)} ${state}`])
    button.setAttribute('aria-pressed', status === state)
    item.hidden = !count && status !== state
  }
  const found = members.filter(fits).sort(compare)
  update($('shown'), found.length < members.length ? [`${number(found.length)} of ${number(members.length)}`] : [])
  $('nobody').hidden = found.length > 0
  $('more').hidden = found.length <= maxRows
  update($('more'), [`Show ${number(Math.min(MORE_ROWS, found.length - maxRows))} more`])
  update($('rows'), found.slice(0, maxRows).map(memberRow))
}

function memberRow(member) {
  const { addr, rtt, since, status: state, highlights } = member
  const button = make('button', '', name(member.name))
  button.onclick = () => choose(byName.get(member.name))
  const tags = currentTags(member).sort(([a], [b]) => urgency(highlights.get(a)) - urgency(highlights.get(b)))
  const lengthClass = text => text.length > MAX_UNBROKEN_LENGTH ? 'long' : 'short'
  return keyed(member.name, make('tr', member === chosen ? 'chosen' : '',
    make('td', `name marked ${lengthClass(member.name)}`, mark(failingCheck(member) || state), button),
    make('td', `state ${state}`, state),
    make('td', 'number since', since == null ? '' : duration(since)),
    make('td', 'number rtt', member === me ? 'this agent' : state === 'alive' ? trip(rtt) : ''),
    make('td', `address ${lengthClass(addr)}`, addr),
    make('td', 'tags', ...tags.flatMap(([key, value]) => [tagButton(key, value, highlights.get(key)), ' ']))))
}

function tagButton(key, value, highlight = '') {
  const label = `${key}=${value}`, button = make('button', `tag ${highlight}`, name(key), '=', make('b', '', name(value)))
  button.onclick = () => selectSubject({ label, test: member => hasTag(member, label) })
  return keyed(key, button)
}

function narrow(state, text) {
  if ($('filter').value !== text) $('filter').value = text
  status = state
  words = text.toLowerCase().split(/\s+/)
  maxRows = FIRST_ROWS
  showMembers()
  draw()
}

// Shows only the members of a concern, a check, an election or a tag. With `null`, shows all members again.
function selectSubject(selected) {
  subject = selected
  $('subject').hidden = !subject
  $('subject').replaceChildren(name(subject?.label || ''))
  narrow('', '')
  showServices(latest)
  if (subject) $('members').scrollIntoView({ block: 'nearest' })
}

function choose(member) {
  chosen = member
  showMembers()
  describeChosen()
  draw()
}

function describeChosen() {
  if (!chosen) return update($('chosen'), ['Distances are estimated round-trip times.'])
  const distance = chosen === me ? ['this agent'] : chosen.rtt == null ? [] : [trip(chosen.rtt)]
  const text = [chosen.name, chosen.status, ...distance, chosen.addr, ...currentTags(chosen).map(tag => tag.join('='))].join(', ')
  update($('chosen'), [name(text)])
}

$('filter').addEventListener('input', () => narrow(status, $('filter').value))
$('subject').addEventListener('click', () => selectSubject(null))
$('more').addEventListener('click', () => { maxRows += MORE_ROWS; showMembers() })
document.addEventListener('keydown', event => {
  if (event.key === '/' && event.target.tagName !== 'INPUT') { event.preventDefault(); $('filter').focus() }
  if (event.key !== 'Escape' || !latest) return
  if ($('map').classList.contains('large')) enlarge(false)
  else selectSubject(null)
})
