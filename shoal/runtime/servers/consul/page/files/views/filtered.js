// A list with a search field.

import { element } from "../dom.js";

/** Return the field, and a function that draws a list: `draw` gets a test of texts, then the list. */
export function filtered(label, draw) {
  let last = null;
  let place = null;
  const input = element("input", { type: "search", class: "wide", placeholder: label, "aria-label": label, oninput: redraw });
  function content() {
    const words = input.value.toLowerCase().split(/\s+/).filter(Boolean);
    const wanted = (...texts) => words.every((word) => texts.some((text) => text.toLowerCase().includes(word)));
    return [draw(wanted)(last)].flat();
  }
  function redraw() {
    if (place) place.replaceChildren(...content());
  }
  return {
    control: element("div", { class: "row" }, input),
    draw(found) {
      last = found;
      place = element("div", {}, ...content());
      return place;
    },
  };
}
