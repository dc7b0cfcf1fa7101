// The frame around the pages: navigation, theme and the state of the connection.

import { render, type VNode } from "preact";
import { useEffect, useErrorBoundary, useRef, useState } from "preact/hooks";

import { Toasts } from "./components/actions";
import { Empty, Failure, Heading } from "./components/basics";
import { Logs } from "./components/logs";
import { messageOf, takeToken } from "./data/api";
import { build, type Instance, type Model, path } from "./data/model";
import { isManager, store, subscribe } from "./data/store";
import { navigate, useAbortable, useRerender } from "./hooks";
import { Cluster } from "./pages/cluster";
import { InstancePage } from "./pages/instance";
import { Overview } from "./pages/overview";
import { ProjectPage } from "./pages/project";
import { Resources } from "./pages/resources";
import { Routes } from "./pages/routes";
import { Storage } from "./pages/storage";
import "./style.css";

const THEME_KEY = "orc-theme";
const THEMES = ["system", "light", "dark"];

function Page({ model }: { model: Model }): VNode {
  const [section = "", ...rest] = location.pathname.split("/").filter(Boolean).map(decodeURIComponent);
  const [first = "", second = ""] = rest;
  const href = path(section, ...rest);
  if (section === "") return <Overview model={model} />;
  if (section === "routes") return <Routes />;
  if (section === "storage") return <Storage />;
  if (section === "projects" || section === "namespaces" || href === "/containers") {
    const project =
      model.projects.find((one) => one.href === href) ??
      model.projects.find((one) => section === "projects" && one.composeName === first);
    return <ProjectPage project={project} name={project?.name || first || "Standalone containers"} />;
  }
  if (section === "containers") {
    const byId = (): Instance | undefined =>
      [...model.instances.values()].find(({ id }) => first.length >= 12 && id.startsWith(first));
    return <InstancePage instance={model.instances.get(href) ?? byId()} name={first} />;
  }
  if (section === "logs") {
    return (
      <>
        <Heading title={isManager() ? "Logs of all nodes" : "Logs"} />
        <Logs showSource />
      </>
    );
  }
  if (!["pods", "cluster", "resources"].includes(section)) return <Empty>There is no such page.</Empty>;
  if (!isManager()) {
    return (
      <Empty>
        This page needs a cluster manager. Create a cluster with <code>orc swarm init</code>.
      </Empty>
    );
  }
  if (section === "pods") return <InstancePage instance={model.instances.get(href)} name={second} namespace={first} />;
  return section === "cluster" ? <Cluster model={model} /> : <Resources id={first || "pods"} rest={rest.slice(1)} />;
}

function Content({ model }: { model?: Model }): VNode {
  const [error] = useErrorBoundary() as [unknown, unknown];
  if (error) return <Failure message={`This page failed: ${messageOf(error)}`} />;
  if (store.isUnauthorized)
    return <Failure message="This tab has no valid token. Open the URL that `orc ui` printed." />;
  const problem = store.errors.values().next().value;
  return (
    <>
      {problem && <Failure message={`Reconnecting; what you see may be out of date. ${problem}`} />}
      {model ? <Page model={model} /> : <Empty>Loading…</Empty>}
    </>
  );
}

function ThemeChoice(): VNode {
  const [theme, setTheme] = useState(localStorage.getItem(THEME_KEY) ?? "system");
  document.documentElement.dataset.theme = theme;
  useEffect(() => localStorage.setItem(THEME_KEY, theme), [theme]);
  return (
    <select aria-label="Theme" value={theme} onChange={(event) => setTheme(event.currentTarget.value)}>
      {THEMES.map((name) => (
        <option value={name}>{`Theme: ${name}`}</option>
      ))}
    </select>
  );
}

function followLink(event: MouseEvent): void {
  const link = (event.target as Element).closest("a");
  const href = link?.getAttribute("href");
  if (!href || !/^[/?]/.test(href) || link?.hasAttribute("target") || event.ctrlKey || event.metaKey || event.shiftKey)
    return;
  event.preventDefault();
  navigate(href);
}

function focusSearch(event: KeyboardEvent): void {
  if (event.key !== "/" || (event.target as Element).closest("input, textarea, select")) return;
  event.preventDefault();
  document.querySelector<HTMLElement>("input[type=search]")?.focus();
}

function App(): VNode {
  const [model, setModel] = useState<Model>();
  const rerender = useRerender();
  const main = useRef<HTMLElement>(null);
  const page =
    location.pathname.startsWith("/resources") && location.pathname.split("/").length < 4
      ? "/resources"
      : location.pathname;
  useAbortable((signal) => {
    // Until the first lists are complete, a page would claim that things do not exist.
    const update = (): void => (store.loading.size === 0 ? setModel(build()) : rerender());
    signal.addEventListener("abort", subscribe(update));
    update();
    addEventListener("popstate", () => rerender(), { signal });
    addEventListener("hashchange", takeToken, { signal });
    addEventListener("click", followLink, { signal });
    addEventListener("keydown", focusSearch, { signal });
  }, []);
  useEffect(() => {
    if (!model) return;
    main.current?.focus();
    scrollTo(0, 0);
  }, [page]);
  const links = {
    Overview: "/",
    Cluster: isManager() && "/cluster",
    Kubernetes: isManager() && "/resources",
    Routes: "/routes",
    Logs: "/logs",
    Storage: "/storage",
  };
  const current = Object.values(links).findLast((href) => href && page.startsWith(href));
  return (
    <>
      <a class="skip" href="#main">
        Skip to content
      </a>
      <header class="top">
        <a class="brand" href="/">
          <img src="/icon.svg" alt="" width="22" height="22" />
          orc
        </a>
        <nav aria-label="Main">
          {Object.entries(links).map(
            ([name, href]) =>
              href && (
                <a key={name} href={href} aria-current={href === current ? "page" : undefined}>
                  {name}
                </a>
              ),
          )}
        </nav>
        <div class="row">
          {store.session?.readOnly && <span class="badge stopped">Read-only</span>}
          <span class="muted wide">{store.session?.remoteHost ?? store.membership?.name ?? store.hostname}</span>
          <ThemeChoice />
        </div>
      </header>
      <main id="main" ref={main} tabIndex={-1}>
        <Content key={page} model={model} />
      </main>
      <Toasts />
    </>
  );
}

render(<App />, document.body.appendChild(document.createElement("div")));
