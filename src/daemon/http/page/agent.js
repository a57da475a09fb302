// Fetches the data from the agent, and shows the headline.

const ICONS = {
  passing: '<circle cx="4" cy="4" r="3" fill="#287"/>',
  warning: '<path d="M4 0 8 8 0 8Z" fill="#c81"/>',
  critical: '<path d="M4 0 8 4 4 8 0 4Z" fill="#d43"/>',
  left: '<circle cx="4" cy="4" r="3" fill="none" stroke="#d43" stroke-width="1.6"/>',
}
const OVERLOAD = 'This agent receives replies late or not at all: its host is overloaded, the network loses packets, or many members failed.'
const HEADER_CONFLICT = 'A browser cannot send the auth key beside the password of a proxy. See: serf help behind a proxy'
// The pause between two requests and the longest silence during a request add up to less than 10 seconds.
const PAUSE_MS = 2000, MAX_SILENCE_MS = 7000
// A hidden page is still refreshed, because the icon of its tab shows the state.
const HIDDEN_PAUSE_MS = 60000
let token = sessionStorage.getItem('token') || '', latest = null, respondedAt = null
let timer = 0, currentRequest = null, refreshAt = 0

async function poll() {
  currentRequest?.abort()
  const request = currentRequest = new AbortController()
  try {
    // The data of a large cluster is fetched less often. In between, a small request shows whether the agent responds.
    if (performance.now() < refreshAt && (await send('HEAD', '.', request)).ok) {
      respondedAt = new Date()
    } else {
      refreshAt = 0
      const response = await send('GET', 'status', request)
      const challenge = response.headers.get('WWW-Authenticate')
      if (challenge?.startsWith('Bearer')) return askForKey(challenge)
      latest = await readData(response, request)
      respondedAt = new Date()
      show(latest)
      refreshAt = performance.now() + Math.min(members.length * 5, 60000)
    }
  } catch (why) {
    if (request !== currentRequest) return
    refreshAt = 0
    showSilence(typeof why === 'string' ? why : '')
  }
  setTimer(poll, document.hidden ? HIDDEN_PAUSE_MS : PAUSE_MS)
}

function setTimer(action, ms) {
  clearTimeout(timer)
  timer = setTimeout(action, ms)
}

const limitSilence = request => setTimer(() => request.abort(), MAX_SILENCE_MS)

function send(method, path, request) {
  limitSilence(request)
  // Each character of a header stands for one byte, and the agent expects UTF-8.
  const headers = token ? { Authorization: `Bearer ${String.fromCharCode(...new TextEncoder().encode(token))}` } : {}
  // `fetch` refuses a URL with a password, which a relative URL would inherit from the page.
  return fetch(new URL(path, location.origin + location.pathname), { method, headers, signal: request.signal })
}

// Returns the data in a response, or throws a text for the user. On a slow link, this may take as long as bytes arrive.
async function readData(response, request) {
  const type = response.headers.get('Content-Type') || ''
  if (!response.ok && type.startsWith('text/plain')) throw await response.text()
  if (!response.ok || !type.startsWith('application/json')) throw `A proxy has replied instead, with status ${response.status}.`
  const progress = new TransformStream({
    transform(bytes, output) {
      limitSilence(request)
      output.enqueue(bytes)
    },
  })
  return new Response(response.body.pipeThrough(progress)).json()
}

function askForKey(challenge) {
  showHeadline('This agent requires an auth key', 'left')
  showTrouble(challenge.includes('invalid_request') ? HEADER_CONFLICT : token && 'This auth key is not correct.')
  update($('byline'), [])
  $('key').hidden = false
  $('main').hidden = true
  $('notice').hidden = true
}

function showSilence(reason) {
  const text = respondedAt ? `No response from this agent since ${clock(respondedAt)}` : 'This agent does not respond'
  showHeadline(text, 'left')
  showTrouble(reason)
  update($('byline'), [])
  update($('notice'), [`${text}. The page shows the last known state.`])
  $('notice').hidden = $('main').hidden
  $('main').classList.add('old')
  // The stored key may be the cause, for example if it is too long for a header.
  if (token && !latest) $('key').hidden = false
}

function show(data) {
  readMembers(data)
  const concern = data.attention[0], summary = describeMembers()
  if (concern) showHeadline(concern.message, data.num_urgent === 0 ? 'warning' : 'critical')
  else if (data.trouble) showHeadline(data.trouble, 'warning')
  else showHeadline('Nothing needs attention', 'passing')
  update($('byline'), [`${summary}. Seen by `, name(data.me), ` at ${clock(respondedAt)}. Serf ${data.version}`])
  showTrouble(concern && data.trouble || (data.score > 1 ? OVERLOAD : ''))
  $('key').hidden = true
  $('notice').hidden = true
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
  update($('trouble'), [text])
}

function showHeadline(text, state) {
  update($('headline'), [text])
  $('sign').className = `mark ${state}`
  document.title = `${text} – Serf`
  const icon = `<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 8 8">${ICONS[state]}</svg>`
  document.querySelector('link').href = `data:image/svg+xml,${encodeURIComponent(icon)}`
}

document.addEventListener('visibilitychange', () => document.hidden || poll())
$('key').addEventListener('submit', event => {
  event.preventDefault()
  sessionStorage.setItem('token', token = $('token').value)
  poll()
})
poll()
