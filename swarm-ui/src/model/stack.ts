// A stack file on its way to the manager. Only the manager parses it.

import type { StackRequest } from "../api/types.ts";
import { appended, faultsOf, type Row, recordOf } from "./rows.ts";

export const MAX_FILE_BYTES = 4 * 1024 * 1024;
/** The most variables that get a row by themselves. */
const MAX_OFFERED = 200;
/** The name of a pasted file in the manager's errors. */
export const PASTED = "stack.yml";

export interface Draft {
  name: string;
  fileName: string;
  content: string;
  variables: readonly Row[];
  prune: boolean;
}

export function tooLarge(fileName: string): string {
  return `${fileName} is larger than 4 MiB, the limit for a stack file.`;
}

/** The encoding that a byte order mark names. A file without one is UTF-8. */
function encodingOf([first, second]: Uint8Array): string {
  if (first === 0xfe && second === 0xff) return "utf-16be";
  return first === 0xff && second === 0xfe ? "utf-16le" : "utf-8";
}

/** The text of an uploaded file with LF line ends, or nothing if it is neither UTF-8 nor UTF-16 with a mark. */
export function decode(bytes: Uint8Array): string | undefined {
  try {
    const text = new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes);
    return text.includes("\0") ? undefined : text.replace(/\r\n?/g, "\n");
  } catch {
    return undefined;
  }
}

/** The variables that a text uses, in the order of their first use. */
export function variablesOf(text: string): string[] {
  const uses = [...text.matchAll(/\$(?:\$|\{?([A-Za-z_]\w*))/g)];
  return [...new Set(uses.flatMap(([, name]) => name ?? []))];
}

/** Offers a row for each variable of the new text. Edited rows stay, even if the text no longer uses them. */
export function withContent(draft: Draft, content: string, fileName = content ? draft.fileName : PASTED): Draft {
  const used = variablesOf(content).slice(0, MAX_OFFERED);
  const kept = draft.variables.filter((it) => it.isEdited || used.includes(it.name));
  const offered = used.filter((name) => !kept.some((it) => it.name === name)).map((name) => ({ name }));
  return { ...draft, content, fileName, variables: appended(kept, offered) };
}

/** Why the draft cannot be sent, or nothing if it can. */
export function obstacle({ name, fileName, content, variables }: Draft): string | undefined {
  if (!name.trim()) return "Enter the stack's name.";
  if (!content.trim()) return "Paste or upload a stack file.";
  if (new TextEncoder().encode(content).length > MAX_FILE_BYTES) return tooLarge(fileName);
  return faultsOf(variables).size > 0 ? "Correct the names of the variables." : undefined;
}

export function requestOf({ name, fileName, content, variables, prune }: Draft): StackRequest {
  return { Name: name.trim(), FileName: fileName, Content: content, Variables: recordOf(variables), Prune: prune };
}
