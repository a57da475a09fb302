// Changes the page in place, because a node that is replaced or moved loses the focus and the selected text.

// Gives a node an identity among its siblings, so that `update` never turns it into a node with another key.
const keyed = (key, node) => Object.assign(node, { key })

// Makes the content of `parent` equal to `children`, which are nodes or strings. Click handlers have to be set with
// `onclick`, so that they can be copied to the nodes that stay.
function update(parent, children) {
  const unused = new Set(parent.childNodes)
  const take = (fresh, test) => {
    for (const old of unused) {
      if (old.key !== fresh.key || !test(old)) continue
      unused.delete(old)
      return old
    }
  }
  const wanted = children.map(child => typeof child === 'string' ? new Text(child) : child)
  const unchanged = wanted.map(fresh => take(fresh, old => old.isEqualNode(fresh)))
  const nodes = wanted.map((fresh, i) => unchanged[i] || patch(take(fresh, old => old.nodeName === fresh.nodeName), fresh))
  for (const old of unused) old.remove()
  if (nodes.some((node, i) => node !== parent.childNodes[i])) putInOrder(parent, nodes)
}

// Makes `old` equal to `fresh`, and returns it. Returns `fresh` if there is no old node.
function patch(old, fresh) {
  if (!old) return fresh
  if (old instanceof Text) {
    patchText(old, fresh.data)
    return old
  }
  for (const key of old.getAttributeNames()) if (!fresh.hasAttribute(key)) old.removeAttribute(key)
  for (const { name, value } of fresh.attributes) old.setAttribute(name, value)
  old.onclick = fresh.onclick
  update(old, [...fresh.childNodes])
  return old
}

// Replaces only the part that differs, such as a running time.
function patchText(node, text) {
  const old = node.data, shortest = Math.min(old.length, text.length)
  let head = 0, tail = 0
  while (head < shortest && old[head] === text[head]) head++
  while (head + tail < shortest && old.at(-1 - tail) === text.at(-1 - tail)) tail++
  node.replaceData(head, old.length - head - tail, text.slice(head, text.length - tail))
}

// Inserts and moves the nodes around those that have the focus or an end of the selection.
function putInOrder(parent, nodes) {
  const { anchorNode, focusNode } = getSelection(), inUse = [document.activeElement, anchorNode, focusNode]
  let next = parent.firstChild
  for (const node of nodes) {
    const stays = node === next
      || inUse.some(used => node.contains(used)) && next?.compareDocumentPosition(node) & Node.DOCUMENT_POSITION_FOLLOWING
    if (stays) next = node.nextSibling
    else parent.insertBefore(node, next)
  }
}
