// Live logs. The search runs in the daemon, over the whole log and not only the lines on screen.

import type { VNode } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";

import { messageOf, persist, sleep, stream } from "../data/api";
import { store } from "../data/store";
import * as format from "../format";
import { useAbortable, useParameter } from "../hooks";
import { Empty, Failure, Search } from "./basics";

interface Line {
  type: "line";
  time: string;
  node: string;
  source: string;
  stream: string;
  text: string;
}
type LogEvent = Line | { type: "warning"; message: string } | { type: "caughtUp" };

const MAX_LINES = 2000;
const TAIL = 500;
const TYPING_MS = 250;
const RENDER_MS = 80;
// eslint-disable-next-line no-control-regex -- colours and cursor movements mean nothing here
const ESCAPES = /\x1b(\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b]*(\x07|\x1b\\))/g;

const literal = (text: string): string => text.replace(/[\\.+*?()|[\]{}^$]/g, "\\$&");

function row(line: Line, key: number, search: string, showSource: boolean): VNode {
  const text = line.text.replace(ESCAPES, "");
  const parts = search ? text.split(new RegExp(`(${literal(search)})`, "i")) : [text];
  return (
    <div key={key} class={line.stream}>
      <time title={line.time}>{format.clock(line.time)}</time>
      {showSource && <b>{line.node ? `${line.source}@${line.node}` : line.source}</b>}
      <span>{parts.map((part, index) => (index % 2 ? <mark>{part}</mark> : part))}</span>
    </div>
  );
}

export function Logs(props: { name?: string; project?: string; namespace?: string; showSource?: boolean }): VNode {
  const { name, project, namespace, showSource = false } = props;
  const [search, setSearch] = useParameter("q");
  const [since, setSince] = useParameter("since");
  const [regex, setRegex] = useParameter("regex");
  const isRegex = regex !== "";
  const [view, setView] = useState<{ key?: object; rows?: VNode[]; warnings: string[] }>({ warnings: [] });
  const [error, setError] = useState<string>();
  const [isFollowing, setFollowing] = useState(true);
  const box = useRef<HTMLDivElement>(null);
  // The lines stand still while the user reads them.
  const shown = useRef(view);
  if (isFollowing || view.key !== shown.current.key) shown.current = view;
  const { rows } = shown.current;

  useAbortable(
    (signal) => {
      const pattern = search && (isRegex ? search : `(?i)${literal(search)}`);
      const read = async (signal: AbortSignal): Promise<void> => {
        if (search) await sleep(TYPING_MS);
        let [rows, count, isScheduled, isCaughtUp] = [[] as VNode[], 0, false, false];
        const warnings = new Set<string>();
        const render = (): void => {
          isScheduled = false;
          if (!signal.aborted) setView({ key: signal, rows: [...rows], warnings: [...warnings] });
        };
        const query = { name, project, namespace, pattern, since, tail: TAIL, follow: 1 };
        await stream<LogEvent>("docker/orc/v1/logs", query, signal, (events) => {
          setError(undefined);
          for (const event of events) {
            if (event.type === "line") rows.push(row(event, count++, isRegex ? "" : search, showSource));
            else if (event.type === "warning") warnings.add(event.message);
            else {
              isCaughtUp = true;
              if (search && count >= TAIL)
                warnings.add(`Older matches may be left out: narrow the search or the period.`);
            }
          }
          rows = rows.slice(-MAX_LINES);
          if (isCaughtUp && !isScheduled) setTimeout(render, RENDER_MS);
          isScheduled = isCaughtUp;
        });
      };
      persist(signal, read, (error) => setError(messageOf(error)));
    },
    [name, project, namespace, search, since, isRegex],
  );

  useLayoutEffect(() => {
    if (isFollowing) box.current?.scrollTo(0, box.current.scrollHeight);
  }, [view, isFollowing]);
  const scrolled = ({ currentTarget: one }: { currentTarget: HTMLElement }): void =>
    setFollowing(one.scrollHeight - one.scrollTop - one.clientHeight < 40);

  return (
    <>
      <div class="row toolbar">
        <Search label="Search logs" value={search} onChange={setSearch} />
        <select aria-label="Period" value={since} onChange={(event) => setSince(event.currentTarget.value)}>
          <option value="">Any time</option>
          {["5m", "1h", "24h"].map((period) => (
            <option value={period}>Last {period}</option>
          ))}
        </select>
        <label>
          <input type="checkbox" checked={isRegex} onChange={() => setRegex(isRegex ? "" : "1")} /> Regex
        </label>
        <label>
          <input type="checkbox" checked={isFollowing} onChange={() => setFollowing(!isFollowing)} /> Follow
        </label>
      </div>
      {error && store.errors.size === 0 && <Failure message={error} />}
      {view.warnings.map((warning) => (
        <p class="notice pending">{warning}</p>
      ))}
      <div
        ref={box}
        class="card code logs"
        role="log"
        aria-live="off"
        aria-label="Log lines"
        tabIndex={0}
        onScroll={scrolled}
      >
        {rows?.length ? rows : <Empty>{!rows ? "Loading…" : search ? "No line matches." : "No output yet."}</Empty>}
      </div>
    </>
  );
}
