// An editable list of names and values.

import type { JSX } from "preact";
import { useId, useLayoutEffect, useRef } from "preact/hooks";
import { appended, faultsOf, type Row } from "../model/rows.ts";
import { Icon } from "./Icon.tsx";

/** Keeps the browser from storing or correcting what is typed, and from sending it to a spelling service. */
export const VERBATIM = { autocomplete: "off", autocapitalize: "off", spellcheck: false } as const;

const MAX_LINES = 6;

interface EditorProps {
  row: Row;
  fault?: string;
  absent?: string;
  onChange: (change: Partial<Row>) => void;
  onRemove: () => void;
}

function RowEditor({ row: { name, value }, fault, absent, onChange, onRemove }: EditorProps): JSX.Element {
  const faultId = useId();
  const called = name || "the new row";
  return (
    <li>
      <input
        class="field mono"
        aria-label="Name"
        aria-invalid={Boolean(fault)}
        aria-describedby={fault && faultId}
        placeholder="Name"
        {...VERBATIM}
        value={name}
        onInput={(event) => onChange({ name: event.currentTarget.value })}
      />
      <textarea
        class="field mono"
        aria-label={`Value of ${called}`}
        placeholder={value === undefined ? absent : "empty"}
        rows={Math.min(value?.split("\n").length ?? 1, MAX_LINES)}
        {...VERBATIM}
        value={value ?? ""}
        onInput={(event) => onChange({ value: event.currentTarget.value })}
      />
      {absent && (
        <label class="check">
          <input
            type="checkbox"
            aria-label={`Set ${called}`}
            checked={value !== undefined}
            onChange={(event) => onChange({ value: event.currentTarget.checked ? "" : undefined })}
          />
          Set
        </label>
      )}
      <button type="button" class="button quiet icon-only" aria-label={`Remove ${called}`} onClick={onRemove}>
        <Icon name="close" />
      </button>
      {fault && (
        <p id={faultId} class="fault">
          {fault}
        </p>
      )}
    </li>
  );
}

interface Props {
  label: string;
  /** What a row is, such as "variable". */
  noun: string;
  /** The placeholder of an absent value. Without it, every row has a value. */
  absent?: string;
  rows: readonly Row[];
  onChange: (rows: Row[]) => void;
}

export function Rows({ label, noun, absent, rows, onChange }: Props): JSX.Element {
  const list = useRef<HTMLUListElement>(null);
  const adder = useRef<HTMLButtonElement>(null);
  const hasAdded = useRef(false);
  useLayoutEffect(() => {
    if (hasAdded.current) list.current?.lastElementChild?.querySelector("input")?.focus();
    hasAdded.current = false;
  });
  const add = (): void => {
    hasAdded.current = true;
    onChange(appended(rows, [{ name: "", value: "", isEdited: true }]));
  };
  const remove = (row: Row): void => {
    onChange(rows.filter((it) => it !== row));
    adder.current?.focus({ preventScroll: true });
  };
  const faults = faultsOf(rows);
  return (
    <div class="rows">
      <ul ref={list} aria-label={label} hidden={rows.length === 0}>
        {rows.map((row) => (
          <RowEditor
            key={row.key}
            row={row}
            fault={faults.get(row.key)}
            absent={absent}
            onChange={(change) => onChange(rows.map((it) => (it === row ? { ...it, ...change, isEdited: true } : it)))}
            onRemove={() => remove(row)}
          />
        ))}
      </ul>
      <button ref={adder} type="button" class="button" onClick={add}>
        <Icon name="plus" />
        Add a {noun}
      </button>
    </div>
  );
}
