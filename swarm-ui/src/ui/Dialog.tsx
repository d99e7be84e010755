// A modal dialog. The browser keeps the focus inside, closes it on Escape, and gives the focus back.

import type { ComponentChildren, JSX } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";

interface Props {
  label: string;
  /** An editor stays open after a click beside it, which would lose the input. */
  kind?: "palette" | "editor";
  onClose: () => void;
  children: ComponentChildren;
}

export function Dialog({ label, kind, onClose, children }: Props): JSX.Element {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = element.current;
    const opener = document.activeElement;
    dialog?.showModal();
    return () => {
      dialog?.close();
      if (opener instanceof HTMLElement) opener.focus({ preventScroll: true });
    };
  }, []);
  return (
    <dialog
      ref={element}
      class={`dialog ${kind ?? ""}`}
      aria-label={label}
      onClose={onClose}
      onMouseDown={(event) => kind !== "editor" && event.target === event.currentTarget && onClose()}
    >
      {children}
    </dialog>
  );
}
