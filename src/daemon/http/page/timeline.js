// The recent events.

const FIRST_EVENTS = 8
let maxEvents = FIRST_EVENTS

function showEvents({ events, is_restricted }) {
  const verbs = { 'member-join': 'joined', 'member-leave': 'left', 'member-failed': 'failed', 'member-update': 'changed', 'member-reap': 'removed from the list' }
  $('log-title').textContent = is_restricted ? 'Recent changes of members' : 'Recent events'
  $('older').hidden = events.length <= maxEvents
  fillSection('log', 'events', events.slice(0, maxEvents).map(({ kind, names, more: others, tags = [], at }) => {
    const more = others + 1 - names.length
    const changes = tags.flatMap((change, i) => [i ? ', ' : ' ', name(change)])
    const text = verbs[kind]
      ? [...listed(names, more), ' ', make('span', kind === 'member-failed' ? 'bad' : 'soft', verbs[kind]), ...changes]
      : [make('span', 'soft', kind === 'user' ? 'event ' : 'query '), ...listed(names, more)]
    return make('li', '', make('span', 'soft', clock(new Date(at * 1000))), make('span', '', ...text))
  }))
}

// Only a voter knows why the leader has changed. Other agents have seen the new tag of the leader.
function latestChange({ name: tag, change }, { events }) {
  if (change) return [make('span', 'soft', `${duration(change.age)} ago: `), name(change.message)]
  const event = events.find(event => event.tags?.includes(`${tag}=active`))
  return event ? [make('span', 'soft', `${clock(new Date(event.at * 1000))}: `), name(event.name), ' became the leader'] : []
}

$('older').addEventListener('click', () => { maxEvents = Infinity; showEvents(latest) })
