// Each view has a URL of the form `#/path?parameters`. A browser does not send that part.

import { useEffect, useState } from "./vendor/hooks.mjs";
import { acceptLink } from "./api.js";

/** Returns the URL of a view. Empty parameters are left out. */
export function href(path, parameters = {}) {
  const pairs = Object.entries(parameters).filter(([, value]) => value != null && value !== "");
  const query = new URLSearchParams(pairs).toString();
  return `#${path}${query && "?"}${query}`;
}

function current() {
  if (location.hash.startsWith("#token=")) {
    acceptLink(location.hash);
    history.replaceState(null, "", "#/");
  }
  const [, path, query] = location.hash.match(/^#?([^?]*)\??(.*)$/s);
  return { path: path || "/", parameters: Object.fromEntries(new URLSearchParams(query)) };
}

/** Changes parameters of the current view, without a new entry in the browser's history. */
export function setParameters(changes) {
  const { path, parameters } = current();
  history.replaceState(null, "", href(path, { ...parameters, ...changes }));
  dispatchEvent(new Event("hashchange"));
}

/** Returns the current `{path, parameters}`. */
export function useRoute() {
  const [route, setRoute] = useState(current);
  useEffect(() => {
    const update = () => setRoute(current());
    addEventListener("hashchange", update);
    return () => removeEventListener("hashchange", update);
  }, []);
  return route;
}

/** Parses a parameter that should be a whole number. */
export function wholeNumber(text) {
  return /^\d{1,15}$/.test(text ?? "") ? Number(text) : undefined;
}
