// The input of a deployment: the stack's name, its file and its variables.

import type { JSX } from "preact";
import { useState } from "preact/hooks";
import { type Draft, decode, MAX_FILE_BYTES, PASTED, tooLarge, withContent } from "../../model/stack.ts";
import { Icon } from "../../ui/Icon.tsx";
import { Card } from "../../ui/Page.tsx";
import { Rows, VERBATIM } from "../../ui/Rows.tsx";
import { Notice } from "../../ui/States.tsx";

async function read(file: File): Promise<{ text: string } | { fault: string }> {
  if (file.size > MAX_FILE_BYTES) return { fault: tooLarge(file.name) };
  const bytes = await file.arrayBuffer().catch(() => undefined);
  if (!bytes) return { fault: `The browser cannot read ${file.name}.` };
  const text = decode(new Uint8Array(bytes));
  if (text !== undefined) return { text };
  return { fault: `${file.name} is not text in UTF-8 or UTF-16 with a byte order mark. Save it as UTF-8.` };
}

interface Props {
  draft: Draft;
  isLocked: boolean;
  onChange: (change: (draft: Draft) => Draft) => void;
}

export function DraftForm({ draft, isLocked, onChange }: Props): JSX.Element {
  const [fault, setFault] = useState<string>();
  const set = (members: Partial<Draft>): void => onChange((it) => ({ ...it, ...members }));
  const setContent = (text: string, fileName?: string): void => {
    setFault(undefined);
    onChange((it) => withContent(it, text, fileName));
  };
  const upload = async (input: HTMLInputElement): Promise<void> => {
    const file = input.files?.[0];
    if (!file) return;
    const result = await read(file);
    // The browser reports no change if the same file is chosen twice.
    input.value = "";
    if ("fault" in result) setFault(result.fault);
    else setContent(result.text, file.name);
  };
  return (
    <fieldset class="column" disabled={isLocked}>
      <Card title="Stack">
        <div class="labelled">
          <label for="stack-name">Stack name</label>
          <input
            id="stack-name"
            class="field mono"
            {...VERBATIM}
            value={draft.name}
            onInput={(event) => set({ name: event.currentTarget.value })}
          />
        </div>
        <div class="labelled">
          <div class="stack-file-header">
            <label for="stack-file">Stack file</label>
            <span class="muted">{draft.fileName !== PASTED && draft.fileName}</span>
            <label class="button upload">
              <Icon name="upload" />
              Upload a file
              <input type="file" class="sr-only" onChange={(event) => upload(event.currentTarget)} />
            </label>
          </div>
          {fault && (
            <div role="alert">
              <Notice tone="bad">{fault}</Notice>
            </div>
          )}
          <textarea
            id="stack-file"
            class="field mono"
            rows={18}
            placeholder="Paste a Compose file here."
            {...VERBATIM}
            value={draft.content}
            onInput={(event) => setContent(event.currentTarget.value)}
          />
        </div>
        <label class="check">
          <input
            type="checkbox"
            checked={draft.prune}
            onChange={(event) => set({ prune: event.currentTarget.checked })}
          />
          Remove the stack's services that the file lacks
        </label>
      </Card>
      <Card title="Variables">
        <p class="muted">Values are taken literally. A variable that is not set gets the file's default.</p>
        <Rows
          label="Variables"
          noun="variable"
          absent="not set"
          rows={draft.variables}
          onChange={(variables) => set({ variables })}
        />
      </Card>
    </fieldset>
  );
}
