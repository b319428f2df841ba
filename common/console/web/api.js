// Calls to the console's server, and the token that they need.

import { useEffect, useState } from "./vendor/hooks.mjs";

const TOKEN = /#token=([0-9a-f]{64})$/;
/** Lets a new tab get the token from an open one. Only pages of this origin can join. */
const tabs = new BroadcastChannel("token");

/** Stores the token of a link, and tells the page. Returns whether the link has one. */
export function acceptLink(link) {
  const token = link.trim().match(TOKEN)?.[1];
  if (token) {
    sessionStorage.setItem("token", token);
    dispatchEvent(new Event("token"));
  }
  return Boolean(token);
}

let isAsking = false;
tabs.onmessage = ({ data }) => {
  const own = sessionStorage.getItem("token");
  if (data === "ask" && own) {
    tabs.postMessage(`#token=${own}`);
  } else if (isAsking && data !== "ask" && !data.endsWith(`=${own}`)) {
    acceptLink(data);
  }
};

/** Asks the other tabs for their token. The event `token` follows if one has another. */
export function askOtherTabs() {
  isAsking = true;
  setTimeout(() => (isAsking = false), 1000);
  tabs.postMessage("ask");
}

/** A failed call. `type` is the name of a DynamoDB exception, or empty. */
export class CallError extends Error {
  constructor(status, body) {
    const type = body.__type?.split("#").pop() ?? "";
    super(body.message ?? body.Message ?? (type || `The server responded with status ${status}.`));
    Object.assign(this, { status, type, body });
  }
}

/** Calls a method, and returns its response. Throws a `CallError`. */
export async function call(method, body = {}) {
  let response, result;
  try {
    response = await fetch(`/api/${method}`, {
      method: "POST",
      headers: { Authorization: `Bearer ${sessionStorage.getItem("token")}` },
      body: JSON.stringify(body),
    });
    result = await response.json();
  } catch {
    const message = "The console's server is not responding. Check that its command still runs.";
    throw new CallError(0, { message });
  }
  if (response.status === 401) dispatchEvent(new Event("unauthorized"));
  if (!response.ok) throw new CallError(response.status, result);
  return result;
}

/** Runs a DynamoDB operation in an account. */
export function dynamo(account, operation, input) {
  return call("Dynamo", { account, operation, input });
}

/**
 * Runs `load` now, whenever `key` changes, and `intervalMs` after each result while the page is
 * visible. Returns `{data, error, at, isLoading}`. After an error, `data` is the last result and
 * `at` is its time. `load` receives that result.
 */
export function useLoad(load, key, intervalMs) {
  const [state, setState] = useState({ isLoading: true });
  useEffect(() => {
    let timer, last;
    let isActive = true;
    const run = async () => {
      if (!(last && document.hidden)) {
        try {
          last = { data: await load(last?.data), at: Date.now() };
          if (isActive) setState(last);
        } catch (error) {
          if (isActive) setState({ ...last, error });
        }
      }
      if (isActive && intervalMs) timer = setTimeout(run, document.hidden ? 500 : intervalMs);
    };
    setState((state) => ({ data: state.data, at: state.at, isLoading: true }));
    run();
    return () => {
      isActive = false;
      clearTimeout(timer);
    };
  }, [key]);
  return state;
}

/** Polls a method. See `useLoad`. */
export function usePoll(method, body = {}, intervalMs = 3000) {
  return useLoad(() => call(method, body), method + JSON.stringify(body), intervalMs);
}
