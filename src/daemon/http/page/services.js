// The upper half of the page: the concerns, the checks and the elections. A click on a row filters the members.

const MAX_NAMES = 5
const ROLES = { witness: 'Witness', failed: 'Cannot lead', isolated: 'No majority', starting: 'Starting', maintenance: 'In maintenance' }
const RESULTS = { critical: 'Critical', warning: 'Warning', drained: 'Drained', maintenance: 'In maintenance' }
const DOWN = 'Host has failed'

function showServices(data) {
  const concerns = data.attention.map((concern, i) => concernRow(concern, i < data.num_urgent))
  const checks = data.check_names, elections = data.leadership
  const groups = groupByValue([...checks, ...elections.map(election => election.name)])
  fillSection('attention', 'concerns', concerns)
  fillSection('services', 'checks', checks.map(check => checkRow(check, groups.get(check), data)))
  fillSection('leadership', 'elections', elections.map(election => electionRow(election, groups.get(election.name), data)))
  $('restricted').hidden = !data.is_restricted || !Object.keys(data.checks).length
}

function fillSection(section, list, rows) {
  $(section).hidden = !rows.length
  update($(list), rows)
}

// Returns for each tag the names of its members by their value. Failed members have the value `DOWN`, and `excluded`
// is the short form of `maintenance`.
function groupByValue(tags) {
  const groups = new Map(tags.map(tag => [tag, new Map()]))
  for (const member of members) for (const [tag, value] of member.status === 'left' ? [] : member.tags) {
    const group = groups.get(tag), key = member.status === 'failed' ? DOWN : value === 'excluded' ? 'maintenance' : value
    if (!group) continue
    if (!group.has(key)) group.set(key, [])
    group.get(key).push(nameWithPorts(member, tag))
  }
  return groups
}

function nameWithPorts(member, check) {
  const [, ports] = member.failing_ports.find(([tag]) => tag === check) || []
  return ports ? `${member.name} (${ports.length > 1 ? 'ports' : 'port'} ${ports.join(', ')})` : member.name
}

const someNames = names => listed(names.slice(0, MAX_NAMES), Math.max(0, names.length - MAX_NAMES))

// Returns a line for each value that has a label and any members. A tag with another value is an ordinary tag.
const linesByValue = (group, labels) => Object.entries({ ...labels, [DOWN]: DOWN })
  .filter(([value]) => group.has(value))
  .map(([value, label]) => keyed(value, make('div', '', make('span', 'soft', `${label}: `), ...someNames(group.get(value)))))

function cell(label, ...inside) {
  const node = make('td', '', ...inside)
  if (label) node.dataset.label = label
  return node
}

// Makes a click on the row select the members that pass the test. Returns the row's button, for the keyboard.
function selector(row, text, label, test) {
  const button = make('button', '', name(text))
  button.setAttribute('aria-pressed', subject?.label === label)
  row.classList.add('selects')
  row.onclick = () => {
    // The operator may be selecting a command to copy it.
    if (getSelection().isCollapsed) selectSubject(subject?.label === label ? null : { label, test })
  }
  return button
}

function concernRow({ kind, message, advice, tag }, isUrgent) {
  // The advice tells the rows of absent members apart. A selected command must not become that for another member.
  const key = [kind, tag, kind.endsWith('-member') && advice].join()
  const row = keyed(key, make('li', 'marked', mark(isUrgent ? 'critical' : 'warning')))
  const title = tag ? selector(row, message, tag, member => hasTag(member, tag))
    : kind === 'failed-member' ? selector(row, message, 'failed members', member => member.status === 'failed')
    : make('b', '', name(message))
  row.append(title, make('div', 'soft', name(advice)))
  return row
}

function firstCell(row, state, tag, ...details) {
  return make('td', 'marked', mark(state), selector(row, tag, `members with ${tag}`, member => member.tags.has(tag)), ...details)
}

function checkRow(check, group, data) {
  const count = value => group.get(value)?.length || 0
  const passing = count('passing'), all = ['passing', DOWN, ...Object.keys(RESULTS)].reduce((sum, value) => sum + count(value), 0)
  const state = count('critical') || count(DOWN) || !passing ? 'critical' : passing < all ? 'warning' : 'passing'
  const lines = linesByValue(group, RESULTS)
  const row = keyed(check, make('tr', ''))
  const output = !data.is_restricted && Object.hasOwn(data.checks, check) && !data.checks[check].startsWith('passing')
    ? [make('div', 'soft small', 'This host reports ', name(data.checks[check]))] : []
  row.append(firstCell(row, state, check), cell('Passes on', `${number(passing)} of ${plural(all, 'member')}`), cell('', ...lines, ...output))
  return row
}

function electionRow(election, group, data) {
  const { name: tag, leaders, num_leaders, addresses } = election
  // The votes are more recent than the tags.
  const standbys = (group.get('standby') || []).filter(member => !leaders.includes(member))
  const state = num_leaders !== 1 ? 'critical' : group.has(DOWN) || group.has('failed') || group.has('isolated') ? 'warning' : 'passing'
  const names = listed(leaders, num_leaders - leaders.length)
  const leader = num_leaders === 1 ? make('span', 'leader', ...names)
    : make('span', 'bad', ...(num_leaders ? [`${num_leaders} leaders: `, ...names] : ['nobody']))
  const row = keyed(tag, make('tr', ''))
  row.append(
    firstCell(row, state, tag, ...addresses.map(address => make('div', 'address', address))),
    cell('Leader', leader),
    cell('Standbys', ...(standbys.length ? someNames(standbys) : ['none']), ...linesByValue(group, ROLES)),
    cell('', ...latestChange(election, data)))
  return row
}
