// A table that sorts, groups, and shows its rows a hundred at a time.

import type { ComponentChildren, JSX } from "preact";
import { useState } from "preact/hooks";
import { natural } from "../model/format.ts";
import { Icon } from "./Icon.tsx";

const PAGE = 100;

export interface Column<T> {
  title: string;
  cell: (row: T) => ComponentChildren;
  sort?: (row: T) => string | number;
  numeric?: boolean;
  /** Shown only where the window is wide. */
  wide?: boolean;
}

interface Props<T> {
  label: string;
  rows: readonly T[];
  columns: readonly Column<T>[];
  rowKey: (row: T) => string;
  /** Rows of one group stay together under a heading, in the order in which the groups first appear. */
  group?: { of: (row: T) => string; heading: (group: string) => ComponentChildren };
  /** A line below a row, over the whole width. */
  detail?: (row: T) => ComponentChildren;
}

interface Order {
  title: string;
  sign: 1 | -1;
}

function sorted<T>(rows: readonly T[], key: Column<T>["sort"], sign: number): readonly T[] {
  if (!key) return rows;
  return rows.toSorted((first, second) => {
    const [one, other] = [key(first), key(second)];
    return sign * (typeof one === "number" && typeof other === "number" ? one - other : natural(`${one}`, `${other}`));
  });
}

function classOf<T>({ numeric, wide }: Column<T>): string | undefined {
  return [numeric && "numeric", wide && "wide"].filter(Boolean).join(" ") || undefined;
}

function Heading<T>(props: { column: Column<T>; order?: Order; onOrder: (order: Order) => void }): JSX.Element {
  const { title, sort, numeric } = props.column;
  const sign = props.order?.title === title ? props.order.sign : undefined;
  const next = (sign ?? (numeric ? 1 : -1)) > 0 ? -1 : 1;
  return (
    <th scope="col" class={classOf(props.column)} aria-sort={sign && (sign > 0 ? "ascending" : "descending")}>
      {sort ? (
        <button type="button" onClick={() => props.onOrder({ title, sign: next })}>
          {title}
          {sign && <Icon name={sign > 0 ? "up" : "down"} />}
        </button>
      ) : (
        title
      )}
    </th>
  );
}

function Row<T>({
  row,
  columns,
  detail,
}: {
  row: T;
  columns: Props<T>["columns"];
  detail: ComponentChildren;
}): JSX.Element {
  return (
    <>
      <tr class={detail ? "has-detail" : undefined} data-row>
        {columns.map((column) => (
          <td key={column.title} class={classOf(column)}>
            {column.cell(row)}
          </td>
        ))}
      </tr>
      {detail && (
        <tr class="detail">
          <td colSpan={columns.length}>{detail}</td>
        </tr>
      )}
    </>
  );
}

export function Table<T>({ label, rows, columns, rowKey, group, detail }: Props<T>): JSX.Element {
  const [order, setOrder] = useState<Order>();
  const [limit, setLimit] = useState(PAGE);
  const groups = new Map<string, T[]>(rows.map((row) => [group?.of(row) ?? "", []]));
  for (const row of sorted(rows, columns.find((it) => it.title === order?.title)?.sort, order?.sign ?? 1)) {
    groups.get(group?.of(row) ?? "")?.push(row);
  }
  let left = limit;
  const shown = [...groups].flatMap(([name, members]) => {
    const part = members.slice(0, left);
    left -= part.length;
    return part.length > 0 ? [{ name, part }] : [];
  });
  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: the keyboard must be able to scroll a wide table
    <div class="table-scroll" tabIndex={0}>
      <table class="table" aria-label={label}>
        <thead>
          <tr>
            {columns.map((column) => (
              <Heading key={column.title} column={column} order={order} onOrder={setOrder} />
            ))}
          </tr>
        </thead>
        {shown.map(({ name, part }) => (
          <tbody key={name}>
            {group && (
              <tr class="group">
                <th scope="rowgroup" colSpan={columns.length}>
                  {group.heading(name)}
                </th>
              </tr>
            )}
            {part.map((row) => (
              <Row key={rowKey(row)} row={row} columns={columns} detail={detail?.(row)} />
            ))}
          </tbody>
        ))}
      </table>
      {rows.length > limit && (
        <button type="button" class="more" onClick={() => setLimit(limit + 5 * PAGE)}>
          Show more ({rows.length - limit} are left)
        </button>
      )}
    </div>
  );
}
