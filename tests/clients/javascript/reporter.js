"use strict";
/** Prints one line of JSON per test, with its name, whether it passed, and any error. */
module.exports = async function* (source) {
  for await (const { type, data } of source) {
    if (type !== "test:pass" && type !== "test:fail") continue;
    const error = data.details.error?.cause ?? data.details.error;
    yield JSON.stringify({ passed: type === "test:pass", name: data.name, error: error && String(error.stack ?? error) }) + "\n";
  }
};
