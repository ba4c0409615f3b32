import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { count, none } from "../format";
import type { Paging } from "../query";

type Column<T> = [name: string, cell: (row: T) => ComponentChildren, kind?: "number" | "wide" | "end"];
type Props<T> = { rows?: T[]; columns: Column<T>[]; id: (row: T) => string | undefined; empty: ComponentChildren };

export const pageSize = 25;

/** A table that becomes a list on narrow screens. It pages rows that exceed pageSize. */
export function Table<T>({ rows = [], columns, id, empty }: Props<T>) {
  const [wanted, setIndex] = useState(0);
  if (!rows.length) return <>{empty}</>;
  const last = Math.ceil(rows.length / pageSize) - 1;
  const index = Math.min(wanted, last);
  const previous = index > 0 ? () => setIndex(index - 1) : undefined;
  const next = index < last ? () => setIndex(index + 1) : undefined;
  return (
    <>
      <table>
        <thead>
          <tr>
            {columns.map(([name, , kind]) => (
              <th key={name} scope="col" class={kind}>
                {name}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>
          {rows.slice(index * pageSize, (index + 1) * pageSize).map((row) => (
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

export function Pager({ paging: { index, size, previous, next }, total }: { paging: Paging; total?: number }) {
  if (!previous && !next) return null;
  return (
    <footer class="pager">
      <span class="note">
        {total
          ? `${count(index * size + 1)}–${count(Math.min(total, (index + 1) * size))} of ${count(total)}`
          : `Page ${index + 1}`}
      </span>
      <button type="button" disabled={!previous} onClick={previous}>
        Previous
      </button>
      <button type="button" disabled={!next} onClick={next}>
        Next
      </button>
    </footer>
  );
}
