// A shell in a container.

import "@xterm/xterm/css/xterm.css";

import { FitAddon } from "@xterm/addon-fit";
import { Terminal as XTerm } from "@xterm/xterm";
import type { VNode } from "preact";
import { useRef, useState } from "preact/hooks";

import { socket } from "../data/api";
import { useAbortable } from "../hooks";

/** xterm.js writes `<style>` elements and `style` attributes, which the policy forbids. The CSSOM is allowed. */
function redirectStyles(signal: AbortSignal): void {
  const create = document.createElement.bind(document);
  const sheets: CSSStyleSheet[] = [];
  document.createElement = (name: string, options?: ElementCreationOptions) => {
    const element = create(name === "style" ? "template" : name, options);
    if (name === "style") {
      const sheet = new CSSStyleSheet();
      sheets.push(sheet);
      document.adoptedStyleSheets = [...sheets];
      Object.defineProperty(element, "textContent", { set: (text: string) => sheet.replaceSync(text) });
    } else if (name === "span") {
      const set = element.setAttribute.bind(element);
      element.setAttribute = (key, value) => (key === "style" ? void (element.style.cssText = value) : set(key, value));
    }
    return element;
  };
  signal.addEventListener("abort", () => {
    Reflect.deleteProperty(document, "createElement");
    document.adoptedStyleSheets = [];
  });
}

export function Terminal({ container }: { container: string }): VNode {
  const box = useRef<HTMLDivElement>(null);
  const [ended, setEnded] = useState<string>();
  const [attempt, setAttempt] = useState(0);

  useAbortable(
    (signal) => {
      if (!box.current) return;
      setEnded(undefined);
      redirectStyles(signal);
      const terminal = new XTerm({
        fontSize: 13,
        fontFamily: "ui-monospace, monospace",
        theme: { background: "#11151a" },
      });
      const fit = new FitAddon();
      terminal.loadAddon(fit);
      // Tab belongs to the shell, so Shift+Tab is the way out.
      terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
      terminal.open(box.current);

      const connection = socket("terminal", { container });
      connection.binaryType = "arraybuffer";
      const send = (data: string | Uint8Array<ArrayBuffer>): void => {
        if (connection.readyState === WebSocket.OPEN) connection.send(data);
      };
      const resize = (): void => {
        fit.fit();
        send(JSON.stringify({ rows: terminal.rows, columns: terminal.cols }));
      };
      let reason = "The shell has exited.";
      connection.onopen = () => (resize(), terminal.focus());
      connection.onmessage = ({ data }: MessageEvent<ArrayBuffer | string>) => {
        if (typeof data === "string") reason = (JSON.parse(data) as { message: string }).message;
        else terminal.write(new Uint8Array(data));
      };
      connection.onclose = ({ wasClean }) => signal.aborted || setEnded(wasClean ? reason : "The connection was lost.");
      terminal.onData((text) => send(new TextEncoder().encode(text)));
      const observer = new ResizeObserver(resize);
      observer.observe(box.current);
      signal.addEventListener("abort", () => (observer.disconnect(), connection.close(), terminal.dispose()));
    },
    [container, attempt],
  );

  return (
    <>
      {ended && (
        <p class="notice pending" role="alert">
          <span>{ended}</span>
          <button onClick={() => setAttempt(attempt + 1)}>Start a new shell</button>
        </p>
      )}
      <div class="card shell">
        <div ref={box} />
      </div>
      <p class="muted">Shift+Tab leaves the terminal.</p>
    </>
  );
}
