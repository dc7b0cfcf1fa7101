// Navigation, and data that a single page loads.

import { useEffect, useReducer, useState } from "preact/hooks";

import { messageOf } from "./data/api";

export function navigate(href: string, replace = false): void {
  history[replace ? "replaceState" : "pushState"](null, "", href);
  dispatchEvent(new PopStateEvent("popstate"));
}

/** A parameter of the address, so that a link leads to the same view. */
export function useParameter(name: string, fallback = ""): [string, (value: string) => void] {
  const set = (value: string): void => {
    const url = new URL(location.href);
    if (value === fallback) url.searchParams.delete(name);
    else url.searchParams.set(name, value);
    navigate(url.href, true);
  };
  return [new URLSearchParams(location.search).get(name) ?? fallback, set];
}

export function useRerender(): () => void {
  const [, dispatch] = useReducer<number, void>((count) => count + 1, 0);
  return dispatch;
}

export interface Loaded<T> {
  data?: T;
  error?: string;
}

/** The event after an action, upon which loaded data is read again. */
export const ACTED = "orc-acted";
const RETRY_MS = 3000;

/** Loads when `key` changes. It reloads, keeping what it shows, when `version` changes, after an action or error, and every `everyMs`. */
export function useLoad<T>(
  key: string,
  load: () => Promise<T>,
  options: { version?: unknown; everyMs?: number } = {},
): Loaded<T> {
  const [state, setState] = useState<Loaded<T> & { key?: string }>({});
  useEffect(() => {
    let [latest, timer] = [0, 0];
    const run = async (): Promise<void> => {
      const mine = ++latest;
      clearTimeout(timer);
      const next: Loaded<T> = await load().then(
        (data) => ({ data }),
        (error) => ({ error: messageOf(error) }),
      );
      if (mine !== latest) return;
      setState({ key, ...next });
      const delay = next.error ? RETRY_MS : options.everyMs;
      if (delay) timer = setTimeout(reload, delay);
    };
    const reload = (): void => void run();
    reload();
    addEventListener(ACTED, reload);
    return () => {
      latest++;
      clearTimeout(timer);
      removeEventListener(ACTED, reload);
    };
  }, [key, options.version]);
  return state.key === key ? state : {};
}

/** Runs an effect with a signal that aborts when it is over. */
export function useAbortable(effect: (signal: AbortSignal) => void, dependencies: unknown[]): void {
  useEffect(() => {
    const controller = new AbortController();
    effect(controller.signal);
    return () => controller.abort();
  }, dependencies);
}
