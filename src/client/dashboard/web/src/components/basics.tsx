// The small parts that all pages use.

import type { ComponentChildren as Children, VNode } from "preact";
import { useEffect, useState } from "preact/hooks";

import type { Port } from "../data/model";
import type { Status } from "../data/status";
import { store } from "../data/store";
import { type Loaded, useParameter } from "../hooks";
import { WithHidden } from "./hidden";

export function Heading(props: {
  title: string;
  above?: [string, string];
  status?: Status;
  children?: Children;
}): VNode {
  useEffect(() => void (document.title = `${props.title} · orc`), [props.title]);
  return (
    <header class="heading">
      <div>
        {props.above && <a href={props.above[1]}>{props.above[0]}</a>}
        <div class="row">
          <h1>{props.title}</h1>
          {props.status && <Badge status={props.status} />}
        </div>
      </div>
      <div class="row">{props.children}</div>
    </header>
  );
}

export function Section(props: { title: string; aside?: Children; children?: Children }): VNode {
  return (
    <section aria-label={props.title}>
      <div class="heading">
        <h2>{props.title}</h2>
        <div class="row">{props.aside}</div>
      </div>
      {props.children}
    </section>
  );
}

export function Badge({ status }: { status: Status }): VNode {
  return <span class={`badge ${status.health}`}>{status.text}</span>;
}

export function Empty({ children }: { children: Children }): VNode {
  return <p class="empty">{children}</p>;
}

export function Failure({ message }: { message: string }): VNode {
  return (
    <p class="notice failing" role="alert">
      {message}
    </p>
  );
}

export function Await<T>({ loaded, children }: { loaded: Loaded<T>; children: (data: T) => VNode }): VNode {
  if (loaded.error !== undefined) return <Failure message={loaded.error} />;
  return loaded.data === undefined ? <Empty>Loading…</Empty> : children(loaded.data);
}

export function Meter(props: { label: string; value: number; max: number; text: string }): VNode {
  return (
    <label class="meter">
      <span>{props.label}</span>
      <span class="muted">{props.text}</span>
      <progress value={props.value} max={props.max || 1} />
    </label>
  );
}

export function Ports({ ports }: { ports: Port[] }): VNode {
  const remote = store.session?.remoteHost;
  const link = ({ address, port, protocol }: Port): VNode => {
    const isLoopback = address.startsWith("127.") || address === "::1";
    if (protocol !== "tcp" || (remote && isLoopback)) return <span>{`${port}/${protocol}`}</span>;
    const host = address || remote || "localhost";
    const scheme = [443, 8443].includes(port) ? "https" : "http";
    return (
      <a href={`${scheme}://${host.includes(":") ? `[${host}]` : host}:${port}/`} target="_blank" rel="noreferrer">
        {port}
      </a>
    );
  };
  return <span class="row">{ports.map(link)}</span>;
}

export function Search(props: { label: string; value: string; onChange: (value: string) => void }): VNode {
  return (
    <input
      type="search"
      aria-label={props.label}
      placeholder={`${props.label} ( / )`}
      value={props.value}
      onInput={(event) => props.onChange(event.currentTarget.value)}
    />
  );
}

/** Tabs are links, so each has an address. The first is the default. */
export function Tabs({ tabs }: { tabs: Record<string, (() => Children) | false> }): VNode {
  const names = Object.keys(tabs).filter((name) => tabs[name]);
  const [wanted] = useParameter("tab");
  const current = names.find((name) => name.toLowerCase() === wanted) ?? names[0] ?? "";
  const container = new URLSearchParams(location.search).get("container");
  const suffix = container ? `&container=${encodeURIComponent(container)}` : "";
  const content = tabs[current];
  return (
    <>
      <nav class="tabs" aria-label="Views">
        {names.map((name) => (
          <a href={`?tab=${name.toLowerCase()}${suffix}`} aria-current={name === current ? "page" : undefined}>
            {name}
          </a>
        ))}
      </nav>
      <div key={current}>{content && content()}</div>
    </>
  );
}

/** Shows the first items of a long list, and a button for more. */
export function usePage<T>(items: T[], size: number): [T[], Children] {
  const [limit, setLimit] = useState(size);
  const more = items.length > limit && (
    <button class="more" onClick={() => setLimit(limit + size * 4)}>
      Show more ({(items.length - limit).toLocaleString()} hidden)
    </button>
  );
  return [items.slice(0, limit), more];
}

/** A title, the cell, and classes: `number` aligns right, `wide` is left out on a phone, `actions` has buttons. */
export type Column<T> = [title: string, cell: (row: T) => Children, classes?: string];

export function Table<T>(props: {
  rows: T[];
  columns: (Column<T> | false)[];
  id: (row: T) => string;
  empty: Children;
}): VNode {
  const [rows, more] = usePage(props.rows, 50);
  const columns = props.columns.filter((column) => column !== false);
  if (rows.length === 0) return <Empty>{props.empty}</Empty>;
  return (
    <div class="card table">
      <table>
        <thead>
          <tr>
            {columns.map(([title, , classes]) => (
              <th class={classes}>{classes === "actions" ? <span class="hidden">{title}</span> : title}</th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.map((row) => (
            <tr key={props.id(row)}>
              {columns.map(([, cell, classes]) => (
                <td class={classes}>{cell(row)}</td>
              ))}
            </tr>
          ))}
        </tbody>
      </table>
      {more}
    </div>
  );
}

export function Code({ text }: { text: string }): VNode {
  return (
    <pre class="card code" tabIndex={0}>
      <WithHidden text={text} />
    </pre>
  );
}
