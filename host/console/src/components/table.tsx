import type { ComponentChildren } from "preact";
import { count, none } from "../format";
import type { Paging } from "../query";
import { useHistoryState } from "../router";
import { Choice } from "./inputs";

/** A column with a sortKey can be sorted: numbers start in descending order, and text in ascending order. */
export type Column<T> = [
  name: string,
  cell: (row: T) => ComponentChildren,
  kind?: "number" | "wide" | "end",
  sortKey?: (row: T) => number | string,
];
type Props<T> = {
  rows?: T[];
  columns: Column<T>[];
  id: (row: T) => string | undefined;
  empty: ComponentChildren;
  /** The name of the column that orders the rows until the user chooses another. */
  sortedBy?: string;
};
type Order = { name?: string; reversed?: boolean };

function sortRows<T>(rows: T[], columns: Column<T>[], { name, reversed }: Order) {
  const key = columns.find(([column]) => column === name)?.[3];
  const [first] = rows;
  if (!key || first === undefined) return { sorted: rows };
  const numeric = typeof key(first) === "number";
  const descending = numeric !== Boolean(reversed);
  const compare = (a: T, b: T) =>
    numeric ? Number(key(a)) - Number(key(b)) : String(key(a)).localeCompare(String(key(b)));
  const sorted = rows.toSorted((a, b) => (descending ? compare(b, a) : compare(a, b)));
  return { sorted, direction: descending ? ("descending" as const) : ("ascending" as const) };
}

export const pageSize = 25;

/** A table that becomes a list on narrow screens. It pages rows that exceed pageSize. */
export function Table<T>({ rows = [], columns, id, empty, sortedBy }: Props<T>) {
  const table = columns.map(([name]) => name).join();
  const [order, setOrder] = useHistoryState<Order>(`order ${table}`, { name: sortedBy });
  const [wanted, setIndex] = useHistoryState(`page ${table}`, 0);
  if (!rows.length) return <>{empty}</>;
  const last = Math.ceil(rows.length / pageSize) - 1;
  const index = Math.min(wanted, last);
  const previous = index > 0 ? () => setIndex(index - 1) : undefined;
  const next = index < last ? () => setIndex(index + 1) : undefined;
  const { sorted, direction } = sortRows(rows, columns, order);
  const sortable = columns.filter((column) => column[3]).map(([name]) => name);
  const sortBy = (name: string) => {
    setOrder({ name, reversed: name === order.name && !order.reversed });
    setIndex(0);
  };
  return (
    <>
      {sortable.length > 0 && (
        <div class="narrow-sort">
          <Choice name="Sort by" value={order.name ?? ""} options={sortable} onChange={sortBy} />
        </div>
      )}
      <table>
        <thead>
          <tr>
            {columns.map(([name, , kind, sortKey]) => (
              <th key={name} scope="col" class={kind} aria-sort={name === order.name ? direction : undefined}>
                {sortKey ? (
                  <button type="button" class="sort" onClick={() => sortBy(name)}>
                    {name}
                  </button>
                ) : (
                  name
                )}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {sorted.slice(index * pageSize, (index + 1) * pageSize).map((row) => (
            <tr key={id(row)}>
              {columns.map(([name, cell, kind]) => {
                const content = cell(row) || none;
                return (
                  <td key={name} class={kind} data-label={name} data-blank={content === none || undefined}>
                    {content}
                  </td>
                );
              })}
            </tr>
          ))}
        </tbody>
      </table>
      <Pager paging={{ index, size: pageSize, previous, next }} total={rows.length} />
    </>
  );
}

/** The buttons use aria-disabled, because a disabled one would lose the focus on the first or last page. */
export function Pager({ paging: { index, size, previous, next }, total }: { paging: Paging; total?: number }) {
  if (!previous && !next) return null;
  return (
    <footer class="pager">
      <span class="note">
        {total
          ? `${count(index * size + 1)}–${count(Math.min(total, (index + 1) * size))} of ${count(total)}`
          : `Page ${index + 1}`}
      </span>
      <button type="button" aria-disabled={!previous} onClick={previous}>
        Previous
      </button>
      <button type="button" aria-disabled={!next} onClick={next}>
        Next
      </button>
    </footer>
  );
}
