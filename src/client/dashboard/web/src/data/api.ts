// Requests to the server of `orc ui`. Every one carries the token.

/** A query. `fields` lists the dotted paths to keep of a response; `\.` is a dot in a key. */
export type Query = Record<string, string | number | undefined | readonly string[]>;

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status: number,
  ) {
    super(message);
  }
}

const TOKEN_KEY = "orc-token";
const RETRY_MS = [300, 1000, 2000, 4000];

/** Moves the token of the printed URL out of the address bar. Storage is per port, and lets deep links open in new tabs. */
export function takeToken(): void {
  const token = /^#token=(\w+)$/.exec(location.hash)?.[1];
  if (!token) return;
  localStorage.setItem(TOKEN_KEY, token);
  history.replaceState(null, "", location.pathname + location.search);
}

const token = (): string => localStorage.getItem(TOKEN_KEY) ?? "";

type Projection = { [key: string]: Projection };

function projection(paths: readonly string[]): string {
  const root: Projection = {};
  for (const path of paths) {
    path.split(/(?<!\\)\./).reduce((parent, key) => (parent[key.replaceAll("\\", "")] ??= {}), root);
  }
  return JSON.stringify(root);
}

export function within(parent: string, paths: readonly string[]): string[] {
  return paths.map((path) => `${parent}.${path}`);
}

function url(path: string, query: Query): string {
  const parameters = new URLSearchParams();
  for (const [name, value] of Object.entries(query)) {
    if (value !== undefined) parameters.set(name, typeof value === "object" ? projection(value) : String(value));
  }
  return `/api/${path}?${parameters}`;
}

async function request<T>(target: string, init: RequestInit = {}): Promise<T> {
  const response = await fetch(target, { ...init, headers: { Authorization: `Bearer ${token()}` } }).catch(() => {
    throw new ApiError("`orc ui` is not responding", 0);
  });
  const body: unknown = await response.json();
  if (!response.ok) throw new ApiError((body as { message: string }).message, response.status);
  return body as T;
}

export function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms));
}

export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

export async function get<T>(path: string, query: Query = {}): Promise<T> {
  try {
    return await request<T>(url(path, query));
  } catch (error) {
    // Chromium cancels requests when an interface appears, as one does with each container.
    if (!(error instanceof ApiError) || error.status !== 0) throw error;
    await sleep(200);
    return request<T>(url(path, query));
  }
}

export async function act(action: object): Promise<string> {
  return (await request<{ message: string }>("/api/actions", { method: "POST", body: JSON.stringify(action) })).message;
}

export function reveal(number: string): Promise<string> {
  return request<string>(url("reveal", { number }), { method: "POST" });
}

export function socket(path: string, query: Query): WebSocket {
  return new WebSocket(`ws://${location.host}${url(path, query)}`, ["orc", `token.${token()}`]);
}

/** Reads a stream of JSON lines to its end. The first batch is empty, and means that it is open. */
export function stream<T>(
  path: string,
  query: Query,
  signal: AbortSignal,
  onBatch: (items: T[]) => void,
): Promise<void> {
  return new Promise((resolve, reject) => {
    if (signal.aborted) return resolve();
    const connection = socket(path, query);
    const close = (): void => connection.close();
    signal.addEventListener("abort", close);
    connection.onmessage = ({ data }: MessageEvent<string>) => {
      const message = JSON.parse(data) as T[] | { message: string };
      if (!Array.isArray(message)) reject(new ApiError(message.message, 502));
      else if (!signal.aborted) onBatch(message);
    };
    connection.onclose = ({ wasClean }) => {
      signal.removeEventListener("abort", close);
      if (wasClean || signal.aborted) resolve();
      else reject(new ApiError("`orc ui` is not responding", 0));
    };
  });
}

/** Runs `work` again whenever it ends, until `signal` aborts. Its own signal aborts when that run has ended. */
export function persist(
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<void>,
  onError: (error: unknown) => void,
): void {
  void (async () => {
    for (let failures = 0; !signal.aborted; failures++) {
      const [run, began] = [new AbortController(), Date.now()];
      await work(AbortSignal.any([signal, run.signal])).catch((error) => signal.aborted || onError(error));
      run.abort();
      if (Date.now() - began > 10_000) failures = 0;
      await sleep(RETRY_MS[Math.min(failures, RETRY_MS.length - 1)] ?? 0);
    }
  })();
}
