// The map, on which the distances between dots are round trips.

const canvas = $('canvas'), pen = canvas.getContext('2d')
const calm = matchMedia('(prefers-reduced-motion: reduce)')
// Round-trip times span three orders of magnitude, so the map uses their square root.
const stretch = ms => Math.sqrt(ms)
const between = (a, b) => {
  let sum = 0
  for (let i = 0; i < 8; i++) sum += (a.at[i] - b.at[i]) ** 2
  return stretch((Math.sqrt(sum) + a.at[8] + b.at[8]) / 1000)
}
// A fixed random seed, so that a reload shows the same map.
let seed = 1
const dice = () => (seed = seed * 48271 % 2147483647) / 2147483647
const any = list => list[dice() * list.length | 0]
let placed = [], dots = [], note = null, radius = 4, zoom = 1, started = 0, hovered = null

// Moves `a` (with `both`, also `b`) towards the estimated distance between the two. This agent never moves.
function pull(a, b, force, both) {
  if (a === b) return
  const x = a.x - b.x || dice() - .5, y = a.y - b.y || dice() - .5
  const length = Math.hypot(x, y), by = force * (between(a, b) - length) / length
  const share = !both || b === me ? 1 : a === me ? 0 : .5
  if (a !== me) { a.x += x * by * share; a.y += y * by * share }
  if (both && b !== me) { b.x -= x * by * (1 - share); b.y -= y * by * (1 - share) }
}

// Adjusts the distances of random pairs in decreasing steps. Distances to this agent count most, because the rings
// show them. The seed is the same each time, because otherwise the layout would never become stable.
function settle(rounds, heat) {
  seed = 1
  const partners = Math.min(placed.length, 16)
  for (let round = 0; round < rounds; round++) {
    const force = heat * (1 - round / rounds)
    for (const a of placed) {
      for (let i = 0; i < partners; i++) pull(a, any(placed), force, true)
      pull(a, me, force, true)
    }
  }
}

function arrange() {
  hovered = byName.get(hovered?.name) || null
  const before = placed.filter(member => byName.get(member.name) === member)
  placed = me.at ? members.filter(member => member.at) : []
  const fresh = placed.filter(member => member.x === undefined)
  for (const member of fresh) {
    member.x = member === me ? 0 : dice() - .5
    member.y = member === me ? 0 : dice() - .5
  }
  if (fresh.length > before.length) {
    settle(120, .9)
    level()
  } else {
    for (const member of fresh) for (let i = 200; i > 0; i--) pull(member, any(before), i / 200, false)
    settle(6, .15)
  }
  fit()
}

// Turns the map so that it is widest from left to right.
function level() {
  let xx = 0, yy = 0, xy = 0
  for (const { x, y } of placed) { xx += x * x; yy += y * y; xy += x * y }
  const angle = -Math.atan2(2 * xy, xx - yy) / 2, cos = Math.cos(angle), sin = Math.sin(angle)
  for (const member of placed) [member.x, member.y] = [member.x * cos - member.y * sin, member.x * sin + member.y * cos]
}

// Places the dots on the canvas, without overlaps. They move to their places, or jump if the canvas has another size.
function fit(jump) {
  // Without positions there is no map to show, for example with disable_coordinates.
  $('map').hidden = placed.length < 2
  const { clientWidth: width, clientHeight: height } = canvas, density = devicePixelRatio || 1
  if (!width) return
  canvas.width = width * density
  canvas.height = height * density
  const waiting = members.filter(member => !(me.at && member.at) && member.status !== 'left')
  radius = Math.max(2.2, Math.min(7, Math.sqrt(width * height / members.length) / 8.7))
  const step = Math.min(radius * 2 + 4, Math.sqrt(width * height / 4 / waiting.length)), columns = Math.max(1, (width - 40) / step | 0)
  const strip = waiting.length ? Math.min(height / 3, Math.ceil(waiting.length / columns) * step + 30) : 0
  const xs = placed.map(member => member.x), ys = placed.map(member => member.y)
  const low = (list, f) => list.reduce((a, b) => f(a, b), 0)
  const left = low(xs, Math.min), top = low(ys, Math.min), wide = low(xs, Math.max) - left, high = low(ys, Math.max) - top
  const margin = Math.min(70, width / 8)
  zoom = Math.min((width - 2 * margin) / (wide || 1e-9), (height - strip - 2 * margin) / (high || 1e-9), 1e6)
  for (const member of placed) {
    member.tx = width / 2 + (member.x - left - wide / 2) * zoom
    member.ty = (height - strip) / 2 + (member.y - top - high / 2) * zoom
  }
  const gap = radius * 2 + 1.5
  for (let round = 0; round < 12 && placed.length < 2000; round++) {
    const line = [...placed].sort((a, b) => a.tx - b.tx)
    for (let i = 0; i < line.length; i++) for (let j = i + 1; j < line.length && line[j].tx - line[i].tx < gap; j++) {
      const a = line[i], b = line[j], x = b.tx - a.tx, y = b.ty - a.ty || .01, far = Math.hypot(x, y)
      if (far >= gap) continue
      const by = (gap - far) / far / 2
      a.tx -= x * by; a.ty -= y * by; b.tx += x * by; b.ty += y * by
    }
  }
  waiting.forEach((member, i) => {
    member.tx = 20 + radius + i % columns * step
    member.ty = height - strip + 30 + (i / columns | 0) * step
  })
  // Failed members are drawn last, so that they are on top.
  dots = [...placed, ...waiting].sort((a, b) => ORDER[b.status] - ORDER[a.status])
  note = waiting.length && { y: height - strip + 12, text: 'Position unknown' }
  for (const dot of dots) if (dot.sx === undefined) { dot.sx = dot.tx; dot.sy = dot.ty }
  for (const dot of dots) { dot.fx = dot.sx; dot.fy = dot.sy }
  started = jump ? -1000 : performance.now()
  requestAnimationFrame(move)
}

function move(now) {
  const t = calm.matches ? 1 : Math.min(1, Math.max(0, now - started) / 700), eased = 1 - (1 - t) ** 3
  for (const dot of dots) {
    dot.sx = dot.fx + (dot.tx - dot.fx) * eased
    dot.sy = dot.fy + (dot.ty - dot.fy) * eased
  }
  draw()
  if (t < 1) requestAnimationFrame(move)
}

function draw() {
  const style = getComputedStyle(document.documentElement), colour = key => style.getPropertyValue(`--${key}`)
  const { clientWidth: width, clientHeight: height } = canvas, density = canvas.width / width
  pen.setTransform(density, 0, 0, density, 0, 0)
  pen.clearRect(0, 0, width, height)
  pen.font = '12px system-ui, sans-serif'
  pen.lineJoin = 'round'
  taken = []
  // Texts come last, so that no line crosses them.
  const texts = []
  const text = (words, x, y, tone) => {
    taken.push([x, y, pen.measureText(words).width])
    texts.push([words, x, y, tone])
  }
  if (placed.length > 1) rings(colour, text)
  if (note) text(note.text, 20, note.y, colour('soft'))
  for (const dot of dots) {
    pen.globalAlpha = fits(dot) ? 1 : .15
    pen.fillStyle = pen.strokeStyle = colour({ critical: 'failed', warning: 'leaving' }[failingCheck(dot)] || dot.status)
    pen.beginPath()
    const r = dot === me ? radius + 1 : radius
    const d = r * 1.4
    if (dot.status === 'failed' || failingCheck(dot) === 'critical') {
      pen.moveTo(dot.sx, dot.sy - d); pen.lineTo(dot.sx + d, dot.sy); pen.lineTo(dot.sx, dot.sy + d); pen.lineTo(dot.sx - d, dot.sy)
    } else if (failingCheck(dot)) {
      pen.moveTo(dot.sx, dot.sy - d); pen.lineTo(dot.sx + d, dot.sy + r); pen.lineTo(dot.sx - d, dot.sy + r)
    } else pen.arc(dot.sx, dot.sy, r - (dot.status === 'alive' ? 0 : .75), 0, 7)
    pen.lineWidth = 1.5
    dot.status === 'alive' || dot.status === 'failed' ? pen.fill() : pen.stroke()
  }
  pen.globalAlpha = 1
  for (const dot of new Set([me, chosen, hovered])) if (dot && dots.includes(dot)) {
    pen.beginPath()
    pen.arc(dot.sx, dot.sy, radius + 4, 0, 7)
    for (const [tone, wide] of [['card', 5], ['ink', 1.5]]) {
      pen.strokeStyle = colour(tone)
      pen.lineWidth = wide
      pen.stroke()
    }
  }
  labels(colour, text)
  pen.textBaseline = 'middle'
  pen.strokeStyle = colour('card')
  pen.lineWidth = 4
  for (const [words, x, y, tone] of texts) {
    pen.fillStyle = tone
    pen.strokeText(words, x, y)
    pen.fillText(words, x, y)
  }
}

// Labels that have been placed. `isFree` returns whether another label fits without touching a dot or a label.
let taken = []
const isFree = (x, y, wide) => x > 2 && x + wide < canvas.clientWidth - 2 && y > 8 && y < canvas.clientHeight - 8
  && !taken.some(t => x < t[0] + t[2] + 6 && t[0] < x + wide + 6 && Math.abs(y - t[1]) < 15)
  && !dots.some(d => d.sx > x - radius - 2 && d.sx < x + wide + radius + 2 && Math.abs(d.sy - y) < radius + 7)

function rings(colour, text) {
  let last = 0
  for (let ms = .1; ms < 20000; ms *= 10) for (const part of [1, 2, 5]) {
    const r = stretch(ms * part) * zoom
    if (r < last + Math.min(75, canvas.clientWidth / 7) || r > 2 * Math.hypot(canvas.clientWidth, canvas.clientHeight)) continue
    pen.beginPath()
    pen.arc(me.sx, me.sy, r, 0, 7)
    pen.strokeStyle = colour('line')
    pen.lineWidth = 1
    pen.stroke()
    const words = `${+(ms * part).toPrecision(1)} ms`, wide = pen.measureText(words).width
    // Try positions on the ring, from the top down to both sides.
    const places = Array.from({ length: 24 }, (_, i) => (i % 2 ? i + 1 : -i) / 24 * Math.PI - Math.PI / 2)
      .map(turn => [me.sx + r * Math.cos(turn) - wide / 2, me.sy + r * Math.sin(turn)])
    const place = places.find(([x, y]) => isFree(x, y, wide))
    if (place) text(words, ...place, colour('soft'))
    last = r
  }
}

// Draws names beside the dots where they fit. Important members come first, and their names may be further away.
function labels(colour, text) {
  const rank = dot => dot === hovered ? -3 : dot === chosen ? -2 : dot === me ? -1 : ORDER[dot.status]
  const most = dots.filter(dot => rank(dot) < 2).length > 16 ? 0 : placed.length <= 60 ? 4 : 2
  const wanted = dots.filter(dot => rank(dot) < Math.min(most, dot.at ? 4 : 0)).sort((a, b) => rank(a) - rank(b)).slice(0, 80)
  for (const dot of wanted) {
    const matters = rank(dot) < 1, words = dot.name.length > 28 ? `${dot.name.slice(0, 27)}…` : dot.name
    const wide = pen.measureText(words).width
    let place = null, off = radius + 8
    for (; !place && off < (matters ? 130 : radius + 9); off += 12) {
      place = [[off, 0], [-off - wide, 0], [-wide / 2, off + 5], [-wide / 2, -off - 5], [off * .7, off * .7], [off * .7, -off * .7], [-off * .7 - wide, off * .7], [-off * .7 - wide, -off * .7]]
        .map(([x, y]) => [dot.sx + x, dot.sy + y]).find(([x, y]) => isFree(x, y, wide))
    }
    if (!place) continue
    const tone = colour(dot.status === 'failed' ? 'failed' : rank(dot) < 0 ? 'ink' : 'soft')
    if (off > radius + 21) {
      pen.beginPath()
      pen.moveTo(dot.sx, dot.sy)
      pen.lineTo(Math.min(Math.max(dot.sx, place[0] - 3), place[0] + wide + 3), place[1] + Math.sign(dot.sy - place[1]) * 8)
      pen.lineWidth = .75
      pen.strokeStyle = tone
      pen.stroke()
    }
    text(words, ...place, tone)
  }
}

const nearest = (x, y, most) => dots.reduce((best, dot) => {
  const far = Math.hypot(dot.sx - x, dot.sy - y)
  return far < best[1] ? [dot, far] : best
}, [null, most])[0]
canvas.addEventListener('pointermove', event => {
  const found = nearest(event.offsetX, event.offsetY, 18)
  canvas.style.cursor = found ? 'pointer' : ''
  if (found !== hovered) { hovered = found; draw() }
})
canvas.addEventListener('pointerleave', () => { hovered = null; draw() })
canvas.addEventListener('click', event => {
  const found = nearest(event.offsetX, event.offsetY, 28)
  if (found) choose(found)
})
canvas.addEventListener('keydown', event => {
  const way = { ArrowRight: [1, 0], ArrowLeft: [-1, 0], ArrowDown: [0, 1], ArrowUp: [0, -1] }[event.key]
  if (event.key === 'Home') choose(me)
  if (!way && event.key !== 'Home') return
  event.preventDefault()
  if (!way) return
  // Pick the nearest dot in that direction. Sideways distance counts double.
  const from = chosen || me
  let best = null, least = Infinity
  for (const dot of dots) {
    const x = dot.sx - from.sx, y = dot.sy - from.sy
    const along = x * way[0] + y * way[1], aside = Math.abs(x * way[1] + y * way[0])
    if (dot !== from && along > 0 && aside <= along * 2 && along + 2 * aside < least) { best = dot; least = along + 2 * aside }
  }
  if (best) choose(best)
})

function enlarge(large) {
  $('map').classList.toggle('large', large)
  $('size').textContent = large ? 'Close' : 'Enlarge'
}
$('size').addEventListener('click', () => enlarge(!$('map').classList.contains('large')))
new ResizeObserver(() => members.length && fit(true)).observe(canvas)
matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => members.length && draw())
