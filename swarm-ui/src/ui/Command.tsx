// A command for the shell, ready to be copied.

import type { JSX } from "preact";
import { useEffect, useState } from "preact/hooks";
import { Icon } from "./Icon.tsx";

export function CopyButton({ text, label }: { text: string; label: string }): JSX.Element {
  const [result, setResult] = useState<"Copied" | "The browser refused to copy">();
  useEffect(() => {
    const timer = result && setTimeout(() => setResult(undefined), 1500);
    return () => clearTimeout(timer);
  }, [result]);
  const copy = (): Promise<void> =>
    navigator.clipboard.writeText(text).then(
      () => setResult("Copied"),
      () => setResult("The browser refused to copy"),
    );
  const done = result === "Copied" ? "check" : "close";
  return (
    <button
      type="button"
      class="button quiet icon-only"
      aria-label={result ?? label}
      title={result ?? label}
      onClick={copy}
    >
      <Icon name={result ? done : "copy"} />
    </button>
  );
}

export function Command({ text }: { text: string }): JSX.Element {
  return (
    <div class="command">
      <code>{text}</code>
      <CopyButton text={text} label="Copy the command" />
    </div>
  );
}
