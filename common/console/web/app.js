// The frame of the console: the token, the navigation, the theme and the keyboard shortcuts.

import { render } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "./vendor/hooks.mjs";
import { acceptLink, askOtherTabs, call, useLoad } from "./api.js";
import { useRoute } from "./router.js";
import { Badge, Card, Choice, Empty, Icon, Input, Loaded, Notice, Page, Session, html } from "./ui.js";
import { Editor } from "./pages/editor.js";
import { Heat } from "./pages/heat.js";
import { Jobs } from "./pages/jobs.js";
import { Overview } from "./pages/overview.js";
import { PartiQL } from "./pages/partiql.js";
import { Partitions } from "./pages/partitions.js";
import { Regions } from "./pages/regions.js";
import { Runbook } from "./pages/runbook.js";
import { TablePage, Tables } from "./pages/tables.js";

/** `key` follows `g` in a shortcut. A view with a `parent` is not in the navigation. */
const VIEWS = [
  { path: "/", title: "Overview", icon: "ring", key: "o", view: Overview },
  { path: "/heat", title: "Heat map", icon: "heat", key: "h", view: Heat },
  { path: "/partitions", title: "Partitions", icon: "partitions", key: "p", view: Partitions },
  { path: "/regions", title: "Regions", icon: "regions", key: "r", view: Regions },
  { path: "/jobs", title: "Jobs", icon: "jobs", key: "j", view: Jobs },
  { path: "/tables", title: "Tables", icon: "tables", key: "t", view: Tables },
  { path: "/partiql", title: "PartiQL", icon: "partiql", key: "q", view: PartiQL },
  { path: "/table", parent: "/tables", view: TablePage },
  { path: "/item", parent: "/tables", view: Editor },
  { path: "/runbook", parent: "/", view: Runbook },
];
const NAVIGATION = VIEWS.filter((view) => !view.parent);

function useEvent(name, handler) {
  useEffect(() => {
    addEventListener(name, handler);
    return () => removeEventListener(name, handler);
  }, []);
}

function Theme() {
  const [theme, setTheme] = useState(localStorage.getItem("theme") ?? "auto");
  document.documentElement.dataset.theme = theme;
  const choose = (chosen) => {
    localStorage.setItem("theme", chosen);
    document.documentElement.dataset.theme = chosen;
    setTheme(chosen);
    dispatchEvent(new Event("theme"));
  };
  const options = [["auto", "Auto"], ["light", "Light"], ["dark", "Dark"]];
  return html`<${Choice} label="Theme" value=${theme} options=${options} onChange=${choose} />`;
}

function Shortcuts() {
  const dialog = useRef();
  const previous = useRef();
  useEvent("keydown", (event) => {
    const isTyping = event.target.closest?.("input, textarea, select");
    if (isTyping || event.ctrlKey || event.metaKey || event.altKey) return;
    const view = previous.current === "g" && NAVIGATION.find((it) => it.key === event.key);
    previous.current = event.key;
    if (view) location.hash = view.path;
    if (event.key === "?") dialog.current.showModal();
    if (event.key === "/") {
      event.preventDefault();
      document.querySelector("main :is(input, textarea)")?.focus();
    }
  });
  const keys = [
    ...NAVIGATION.map((view) => [["g", view.key], view.title]),
    [["/"], "Go to the first field"],
    [["←", "↑", "↓", "→"], "Move in the heat map"],
    [["Ctrl", "Enter"], "Run a statement, or save an item"],
  ];
  return html`<button class="link" onClick=${() => dialog.current.showModal()}>Shortcuts and licenses</button>
    <dialog ref=${dialog} aria-label="Shortcuts and licenses">
      <h2>Keyboard shortcuts</h2>
      <ul class="shortcuts">
        ${keys.map(([keys, text]) => html`<li>${text}<span>${keys.map((it) => html`<kbd>${it}</kbd>`)}</span></li>`)}
      </ul>
      <p class="muted">
        The console uses <a href="/vendor/preact.LICENSE" target="_blank">Preact (MIT)</a>${" and "}
        <a href="/vendor/htm.LICENSE" target="_blank">htm (Apache-2.0)</a>.
      </p>
      <div class="row end"><button onClick=${() => dialog.current.close()}>Close</button></div>
    </dialog>`;
}

function Sidebar({ active, allowWrites }) {
  // A cluster that is still being created has no name yet.
  const { data } = useLoad((known) => known ?? call("Resource"), "", 2000);
  return html`<aside>
    <a class="brand" href="#/"><img src="/icon.svg" alt="" />ringkv</a>
    <div class="cluster"><strong>${data?.name ?? "…"}</strong><span>${data?.location ?? "…"}</span></div>
    <nav aria-label="Pages">
      ${NAVIGATION.map((it) => html`<a href="#${it.path}" aria-current=${it.path === active && "page"}>
        <${Icon} name=${it.icon} />${it.title}
      </a>`)}
    </nav>
    <div class="settings">
      <${Badge} tone=${allowWrites ? "info" : "neutral"}>${allowWrites ? "Writes allowed" : "Read-only"}<//>
      <${Theme} />
      <${Shortcuts} />
    </div>
  </aside>`;
}

/** Keeps the navigation usable if a view fails, for example on a malformed URL. */
function Guarded({ view: View, parameters }) {
  const [error, reset] = useErrorBoundary((error) => console.error(error));
  useEffect(() => void (error && reset()), [JSON.stringify(parameters)]);
  if (error) return html`<${Notice} tone="critical">This view cannot be shown: ${error.message}<//>`;
  return html`<${View} parameters=${parameters} />`;
}

function NotFound() {
  return html`<${Page} title="Page not found">
    <${Card}><${Empty}>The console has no such page. <a href="#/">Go to the overview.</a><//><//>
  <//>`;
}

function SignIn() {
  const [link, setLink] = useState("");
  const [error, setError] = useState();
  const submit = (event) => {
    event.preventDefault();
    const isLink = acceptLink(link);
    setError(isLink ? "This link is outdated." : "The link must end with #token= and 64 hex digits.");
  };
  return html`<form class="card sign-in" onSubmit=${submit}>
    <div class="brand"><img src="/icon.svg" alt="" />ringkv</div>
    <h1>This tab needs the console's link</h1>
    <p>The command that started the console has printed a link with a token. Each start has a new one.</p>
    <${Input} label="Link" isLabelShown value=${link} onChange=${setLink} error=${error}
      placeholder="${location.origin}/#token=…" autofocus />
    <button class="primary">Open the console</button>
  </form>`;
}

function App() {
  const { path, parameters } = useRoute();
  const [tokens, setTokens] = useState(0);
  const [isRejected, setRejected] = useState(false);
  useEvent("token", () => setTokens((tokens) => tokens + 1));
  useEvent("unauthorized", () => setRejected(true));
  useEffect(() => void (isRejected && askOtherTabs()), [isRejected]);
  const session = useLoad(() => call("Session").then((it) => (setRejected(false), it)), tokens);
  const main = useRef();
  useEffect(() => {
    scrollTo(0, 0);
    main.current?.focus({ preventScroll: true });
  }, [path]);
  if (isRejected || session.error?.status === 401) return html`<${SignIn} />`;
  const found = VIEWS.find((view) => view.path === path);
  return html`<${Loaded} state=${session}>${(data) => html`<${Session.Provider} value=${data}>
    <div class="frame">
      <button class="skip" onClick=${() => main.current.focus()}>Skip to the content</button>
      <${Sidebar} active=${found?.parent ?? path} allowWrites=${data.allowWrites} />
      <main ref=${main} tabindex="-1">
        ${data.buildWarning && html`<${Notice} tone="warning">${data.buildWarning}<//>`}
        <${Guarded} key=${path} view=${found?.view ?? NotFound} parameters=${parameters} />
      </main>
    </div>
  <//>`}<//>`;
}

render(html`<${App} />`, document.getElementById("app"));
