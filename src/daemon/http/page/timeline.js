// The history of the members, as in `serf history`, together with the recent user events and queries.

const FIRST_EVENTS = 8
let maxEvents = FIRST_EVENTS

function showEvents({ timeline, events, has_older_entries }) {
  const all = [...timeline, ...events].sort((a, b) => b.time - a.time)
  $('older').hidden = all.length <= maxEvents
  $('oldest').hidden = !has_older_entries || all.length > maxEvents
  fillSection('log', 'events', all.slice(0, maxEvents).map(entry => keyed(entry.time,
    make('li', '', make('span', 'soft', clock(new Date(entry.time))), make('span', '', ...describeEntry(entry))))))
}

function describeEntry({ kind, node, text, earlier, name: event }) {
  if (!node) return [make('span', 'soft', kind === 'user' ? 'event ' : 'query '), name(event)]
  const dropped = earlier ? ` (and ${plural(earlier, 'earlier change')})` : ''
  return [name(node), ' ', make('span', kind === 'failed' ? 'bad' : 'soft', name(text), dropped)]
}

// Only a voter knows why the leader has changed. Other agents have seen the new tag of the leader.
function latestChange({ name: tag, leaders, change }, { timeline }) {
  if (change) return [make('span', 'soft', `${duration(change.age)} ago: `), name(change.message)]
  const entry = timeline.find(entry => entry.tag === `${tag}=active`)
  // The leader can have changed again while this agent was stopped.
  return leaders.includes(entry?.node) ? [make('span', 'soft', `${clock(new Date(entry.time))}: `), name(entry.node), ' became the leader'] : []
}

$('older').addEventListener('click', () => { maxEvents = Infinity; showEvents(latest) })
