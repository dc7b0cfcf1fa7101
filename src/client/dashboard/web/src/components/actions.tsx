// Buttons that change something, with their confirmation and their result.

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { act, get, messageOf, sleep } from "../data/api";
import { store } from "../data/store";
import { ACTED, useLoad } from "../hooks";

interface Toast {
  text: string;
  /** Its colour. */
  kind: "running" | "pending" | "failing";
}

const TOAST_MS = 5000;
let show: (toast: Toast) => void = () => {};

/** Results stay visible when the row of their button has gone. A warning or an error stays until it is dismissed. */
export function Toasts(): VNode {
  const [toasts, setToasts] = useState<Toast[]>([]);
  const dismiss = (toast: Toast): void => setToasts((all) => all.filter((one) => one !== toast));
  useEffect(() => {
    show = (toast) => {
      setToasts((all) => [...all.filter((one, index) => one.kind !== "running" || index >= all.length - 3), toast]);
      if (toast.kind === "running") setTimeout(() => dismiss(toast), TOAST_MS);
    };
  }, []);
  return (
    <div class="toasts" role="status">
      {toasts.map((toast) => (
        <p class={`notice ${toast.kind}`}>
          <span>{toast.text}</span>
          <button onClick={() => dismiss(toast)}>Dismiss</button>
        </p>
      ))}
    </div>
  );
}

interface Props {
  verb: string;
  subject: string;
  /** The body of the request. */
  action: object;
  /** What is lost or disturbed. With it, the button asks first. */
  warning?: string;
  /** Loads what else it would do. The question names that first. */
  consequences?: () => Promise<string[]>;
  /** The current number. With it, the button asks for a new one. */
  replicas?: number;
}

function Question(props: Props & { onClose: (action?: object) => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [replicas, setReplicas] = useState(props.replicas);
  const consequences = useLoad("consequences", props.consequences ?? (() => Promise.resolve([])));
  useLayoutEffect(() => dialog.current?.showModal(), []);
  const submit = (event: Event): void => {
    event.preventDefault();
    dialog.current?.close("yes");
  };
  const close = (): void =>
    props.onClose(dialog.current?.returnValue === "yes" ? { ...props.action, replicas } : undefined);
  return (
    <dialog ref={dialog} class="card" aria-label={`${props.verb} ${props.subject}`} onClose={close}>
      <form onSubmit={submit}>
        <h2>
          {props.verb} {props.subject}?
        </h2>
        {[...(consequences.data ?? []), ...(consequences.error ? [consequences.error] : [])].map((text) => (
          <p class="warning">{text}</p>
        ))}
        {props.warning && <p>{props.warning}</p>}
        {props.replicas !== undefined && (
          <label class="row">
            Replicas
            <input
              type="number"
              min={0}
              required
              defaultValue={props.replicas}
              onInput={(event) => setReplicas(event.currentTarget.valueAsNumber)}
            />
          </label>
        )}
        <div class="row">
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button class={props.warning ? "danger" : "primary"} disabled={!consequences.data && !consequences.error}>
            {props.verb}
          </button>
        </div>
      </form>
    </dialog>
  );
}

const POLL_MS = 1000;
const canonical = (action: object): string => JSON.stringify(action, Object.keys(action).sort());
const running = async (): Promise<string[]> => (await get<object[]>("running").catch(() => [])).map(canonical);
let startedEarlier: Promise<string[]> | undefined;

export function Action(props: Props): VNode | null {
  const [state, setState] = useState<"idle" | "asking" | "busy">("idle");
  const own = canonical(props.action);
  // It may have been started before the page was loaded.
  useEffect(() => {
    void (startedEarlier ??= running()).then(async (all) => {
      if (!all.includes(own)) return;
      for (setState("busy"); (await running()).includes(own);) await sleep(POLL_MS);
      setState("idle");
      dispatchEvent(new Event(ACTED));
    });
  }, [own]);
  if (store.session?.readOnly !== false) return null;
  const label = `${props.verb} ${props.subject}`;
  const perform = async (action?: object): Promise<void> => {
    if (action) {
      setState("busy");
      await act(action).then(
        (message) =>
          show({ text: `${label}: ${message || "done"}`, kind: /^warning: /m.test(message) ? "pending" : "running" }),
        (error) => show({ text: `${label}: ${messageOf(error)}`, kind: "failing" }),
      );
      dispatchEvent(new Event(ACTED));
    }
    setState("idle");
  };
  const click = (): void => {
    if (state !== "idle") return;
    if (props.warning || props.replicas !== undefined) setState("asking");
    else void perform(props.action);
  };
  return (
    <>
      <button aria-label={label} aria-busy={state === "busy"} onClick={click}>
        {props.verb}
      </button>
      {state === "asking" && <Question {...props} onClose={(action) => void perform(action)} />}
    </>
  );
}
