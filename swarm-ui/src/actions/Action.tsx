// A change's button, and the dialog that shows its command before it is confirmed.

import type { ComponentChildren, JSX } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { ApiError } from "../api/client.ts";
import { useSession } from "../data/session.ts";
import { sentence } from "../model/format.ts";
import { type Ability, refusal } from "../model/roles.ts";
import { Command } from "../ui/Command.tsx";
import { Dialog } from "../ui/Dialog.tsx";
import { Icon, type IconName } from "../ui/Icon.tsx";
import { Notice } from "../ui/States.tsx";

interface ButtonProps {
  name: string;
  icon: IconName;
  ability: Ability;
  serviceId?: string;
  /** Why nobody could do this now. */
  obstacle?: string;
  onClick: () => void;
}

/** A button that cannot act stays in reach of the keyboard, and says why when it is pressed. */
export function ActionButton({ name, icon, ability, serviceId, obstacle, onClick }: ButtonProps): JSX.Element {
  const refused = refusal(useSession(), ability, serviceId);
  const reason = refused ?? obstacle;
  const [isExplaining, setExplaining] = useState(false);
  const close = (): void => setExplaining(false);
  return (
    <>
      <button
        type="button"
        class="button"
        aria-disabled={Boolean(reason)}
        title={reason}
        onClick={reason ? () => setExplaining(true) : onClick}
      >
        <Icon name={refused ? "lock" : icon} />
        {name}
      </button>
      {isExplaining && (
        <Dialog label={name} onClose={close}>
          <div class="dialog-body">
            <h2>{refused ? "Not permitted" : "Not possible"}</h2>
            <p>{reason}</p>
          </div>
          <div class="dialog-footer">
            <button type="button" class="button" onClick={close}>
              Close
            </button>
          </div>
        </Dialog>
      )}
    </>
  );
}

interface ConfirmProps {
  name: string;
  title: string;
  command: string;
  isReady: boolean;
  isDangerous?: boolean;
  isEditor?: boolean;
  /** Makes the change, and returns the warnings about it. */
  run: () => Promise<string[]>;
  onClose: () => void;
  children: ComponentChildren;
}

type Outcome =
  | { state: "asking" | "sending" }
  | { state: "failed"; text: string }
  | { state: "warned"; texts: string[] };

export function Confirm({
  name,
  title,
  command,
  isReady,
  isDangerous,
  isEditor,
  run,
  onClose,
  children,
}: ConfirmProps): JSX.Element {
  const [outcome, setOutcome] = useState<Outcome>({ state: "asking" });
  const isDone = outcome.state === "warned";
  const canSend = isReady && !isDone && outcome.state !== "sending";
  const notices = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (outcome.state === "failed") notices.current?.scrollIntoView({ block: "nearest" });
  }, [outcome]);
  const submit = async (event: Event): Promise<void> => {
    event.preventDefault();
    if (!canSend) return;
    setOutcome({ state: "sending" });
    try {
      const texts = await run();
      if (texts.length === 0) onClose();
      else setOutcome({ state: "warned", texts });
    } catch (failure) {
      const { status, message } = ApiError.from(failure);
      const doubt = status === 0 ? ". The change may have been made all the same." : "";
      setOutcome({ state: "failed", text: sentence(message) + doubt });
    }
  };
  return (
    <Dialog label={title} kind={isEditor ? "editor" : undefined} onClose={onClose}>
      <form onSubmit={submit}>
        <div class="dialog-body">
          <h2>{title}</h2>
          {!isDone && children}
          <div class="labelled">
            <span>The same in a shell</span>
            <Command text={command} />
          </div>
          <div ref={notices} class="notices" role="alert">
            {outcome.state === "failed" && <Notice tone="bad">{outcome.text}</Notice>}
            {isDone && <Notice tone="ok">The change was made.</Notice>}
            {isDone &&
              outcome.texts.map((text) => (
                <Notice key={text} tone="warn">
                  {sentence(text)}
                </Notice>
              ))}
          </div>
        </div>
        <div class="dialog-footer">
          <button type="button" class="button" onClick={onClose}>
            {isDone || outcome.state === "sending" ? "Close" : "Cancel"}
          </button>
          {!isDone && (
            <button type="submit" class={isDangerous ? "button danger" : "button primary"} aria-disabled={!canSend}>
              {outcome.state === "sending" && <span class="spinner" />}
              {name}
            </button>
          )}
        </div>
      </form>
    </Dialog>
  );
}
