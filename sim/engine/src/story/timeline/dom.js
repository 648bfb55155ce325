// Creation of elements. Text from the run is set only with `textContent`.

/**
 * Appends an element that holds text.
 * @param {HTMLElement} parent
 * @param {string} tag
 */
export function add(parent, tag, text = "", className = "") {
  return parent.appendChild(Object.assign(document.createElement(tag), { textContent: text, className }));
}
