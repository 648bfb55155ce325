// The module hook that gives an ES module the wrapped functions of `node:test`. The default export of a built-in module
// cannot be replaced in any other way.
"use strict";

const WRAPPED = "orrery-sim:test";

/** Returns a module with these exports, whose values are in a global variable. */
function sourceOf(names) {
  const lines = names.map((name) => `export const ${name} = wrapped.${name};`);
  return [`const wrapped = globalThis[Symbol.for("${WRAPPED}")];`, "export default wrapped;", ...lines].join("\n");
}

let url;

exports.WRAPPED = WRAPPED;

exports.initialize = (names) => {
  url = `data:text/javascript,${encodeURIComponent(sourceOf(names))}`;
};

exports.resolve = (specifier, context, next) => {
  const isImport = specifier === "node:test" && [...context.conditions].includes("import");
  return isImport ? { url, format: "module", shortCircuit: true } : next(specifier, context);
};
