"use strict";
/** Of each test one line of JSON: whether it passed, its name, and else the error. */
module.exports = async function* (source) {
  for await (const { type, data } of source) {
    if (type !== "test:pass" && type !== "test:fail") continue;
    const error = data.details.error?.cause ?? data.details.error;
    yield JSON.stringify({ passed: type === "test:pass", name: data.name, error: error && String(error.stack ?? error) }) + "\n";
  }
};
