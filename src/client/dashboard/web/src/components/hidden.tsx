// Text in which the server has hidden values. A click asks it for one.

import type { VNode } from "preact";
import { useState } from "preact/hooks";

import { messageOf, reveal } from "../data/api";
import { store } from "../data/store";

const MARKER = /<hidden:(\d+)>/;
const HIDDEN = "<hidden>";

function Hidden({ number }: { number: string }): VNode {
  const [shown, setShown] = useState<{ value?: string; error?: string }>({});
  const ask = (): void =>
    void reveal(number).then(
      (value) => setShown({ value }),
      (error) => setShown({ error: messageOf(error) }),
    );
  if (shown.value !== undefined) return <mark>{shown.value}</mark>;
  return (
    <button class="reveal" title="Show this value" onClick={ask}>
      {shown.error ?? HIDDEN}
    </button>
  );
}

export function WithHidden({ text }: { text: string }): VNode {
  const canReveal = store.session?.readOnly === false;
  // The numbers are at the odd positions. A value that changes gets another key, and is hidden again.
  const parts = text
    .split(MARKER)
    .map((part, index) =>
      index % 2 === 0 ? part : canReveal ? <Hidden key={`${index} ${part}`} number={part} /> : HIDDEN,
    );
  return <>{parts}</>;
}
