// Fetches the data from the agent, and shows the headline.

const ICONS = {
  passing: '<circle cx="4" cy="4" r="3" fill="#287"/>',
  warning: '<path d="M4 0 8 8 0 8Z" fill="#c81"/>',
  critical: '<path d="M4 0 8 4 4 8 0 4Z" fill="#d43"/>',
  left: '<circle cx="4" cy="4" r="3" fill="none" stroke="#d43" stroke-width="1.6"/>',
}
const OVERLOAD = 'This agent receives replies late or not at all: its host is overloaded, the network loses packets, or many members failed.'
let token = sessionStorage.getItem('token') || '', timer = 0, latest = null, respondedAt = null

async function load() {
  clearTimeout(timer)
  let wait = 5000
  try {
    const headers = token ? { Authorization: `Bearer ${token}` } : {}
    const response = await fetch('status', { headers, signal: AbortSignal.timeout(20000) })
    $('key').hidden = response.status !== 401
    if (response.status === 401) {
      showHeadline('This agent requires an auth key', 'left')
      showTrouble(token && 'This auth key is not correct.')
      $('byline').textContent = ''
      $('main').hidden = true
      return
    }
    if (!response.ok) throw await response.text()
    latest = await response.json()
    respondedAt = new Date()
    show(latest)
    wait = Math.min(2000 + members.length * 5, 60000)
  } catch (why) {
    showHeadline(respondedAt ? `No response from this agent since ${clock(respondedAt)}` : 'This agent does not respond', 'left')
    $('byline').textContent = respondedAt ? 'The page shows the last known state.' : ''
    $('main').classList.add('old')
    showTrouble(typeof why === 'string' ? why : '')
  }
  // A hidden page is still refreshed, because the icon of its tab shows the state.
  timer = setTimeout(load, document.hidden ? 60000 : wait)
}

function show(data) {
  readMembers(data)
  const concern = data.attention[0], summary = describeMembers()
  if (concern) showHeadline(concern.message, data.num_urgent === 0 ? 'warning' : 'critical')
  else if (data.trouble) showHeadline(data.trouble, 'warning')
  else showHeadline('Nothing needs attention', 'passing')
  $('byline').replaceChildren(`${summary}. Seen by `, name(data.me), ` at ${clock(respondedAt)}. Serf ${data.version}`)
  showTrouble(concern && data.trouble || (data.score > 1 ? OVERLOAD : ''))
  $('main').hidden = false
  $('main').classList.remove('old')
  showServices(data)
  showMembers()
  showEvents(data)
  describeChosen()
  arrange()
}

function showTrouble(text) {
  $('trouble').hidden = !text
  $('trouble').textContent = text || ''
}

function showHeadline(text, state) {
  // Screen readers announce each update.
  if ($('headline').textContent !== text) $('headline').textContent = text
  $('sign').className = `mark ${state}`
  document.title = `${text} – Serf`
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8">${ICONS[state]}</svg>`
  document.querySelector('link').href = `data:image/svg+xml,${encodeURIComponent(icon)}`
}

document.addEventListener('visibilitychange', () => document.hidden || load())
$('key').addEventListener('submit', event => {
  event.preventDefault()
  sessionStorage.setItem('token', token = $('token').value)
  load()
})
load()
