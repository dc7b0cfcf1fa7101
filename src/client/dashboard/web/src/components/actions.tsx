// Buttons that change something, with their confirmation and their result.

import type { VNode } from "preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";

import { act, messageOf } from "../data/api";
import { store } from "../data/store";
import { ACTED } from "../hooks";

interface Toast {
  text: string;
  isError: boolean;
}

const TOAST_MS = 5000;
let show: (toast: Toast) => void = () => {};

/** Results stay visible when the row of their button has gone. An error stays until it is dismissed. */
export function Toasts(): VNode {
  const [toasts, setToasts] = useState<Toast[]>([]);
  const dismiss = (toast: Toast): void => setToasts((all) => all.filter((one) => one !== toast));
  useEffect(() => {
    show = (toast) => {
      setToasts((all) => [...all.slice(-3), toast]);
      if (!toast.isError) setTimeout(() => dismiss(toast), TOAST_MS);
    };
  }, []);
  return (
    <div class="toasts" role="status">
      {toasts.map((toast) => (
        <p class={`notice ${toast.isError ? "failing" : "running"}`}>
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
  /** The current number. With it, the button asks for a new one. */
  replicas?: number;
}

function Question(props: Props & { onClose: (action?: object) => void }): VNode {
  const dialog = useRef<HTMLDialogElement>(null);
  const [replicas, setReplicas] = useState(props.replicas);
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
          <button class={props.warning ? "danger" : "primary"}>{props.verb}</button>
        </div>
      </form>
    </dialog>
  );
}

export function Action(props: Props): VNode | null {
  const [state, setState] = useState<"idle" | "asking" | "busy">("idle");
  if (store.session?.readOnly !== false) return null;
  const label = `${props.verb} ${props.subject}`;
  const perform = async (action?: object): Promise<void> => {
    if (action) {
      setState("busy");
      await act(action).then(
        (message) => show({ text: `${label}: ${message || "done"}`, isError: false }),
        (error) => show({ text: `${label}: ${messageOf(error)}`, isError: true }),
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
