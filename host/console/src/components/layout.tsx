import type { ComponentChildren } from "preact";
import { useEffect } from "preact/hooks";
import { duration, type Numeric, none, num, printable } from "../format";
import type { Query } from "../query";
import { Icon, type IconName } from "./icon";

export type Tone = "good" | "bad" | "warn" | "info" | "neutral";
export type Parent = { children?: ComponentChildren };
type Heading = Parent & { title: string; note?: ComponentChildren; actions?: ComponentChildren };

export function Page({
  title,
  note,
  actions,
  badge,
  parents,
  children,
}: Heading & { badge?: ComponentChildren; parents?: [name: string, href: string][] }) {
  useEffect(() => {
    document.title = `${title} · Dodona`;
  }, [title]);
  return (
    <>
      <header class="page-head">
        <div>
          {parents && (
            <nav class="crumbs" aria-label="Breadcrumb">
              {parents.map(([name, href]) => (
                <a key={href} href={href}>
                  {name}
                </a>
              ))}
            </nav>
          )}
          <div class="row">
            <h1>{title}</h1>
            {badge}
          </div>
          {note && <p class="muted">{note}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </>
  );
}

export function Card({ title, note, actions, children }: Heading) {
  return (
    <section class="card" aria-label={title}>
      <header>
        <div>
          <h2>{title}</h2>
          {note && <p class="note">{note}</p>}
        </div>
        {actions && <div class="row">{actions}</div>}
      </header>
      {children}
    </section>
  );
}

export function ShowAll({ total, onClick }: { total: number; onClick: () => void }) {
  return (
    <button type="button" class="link" onClick={onClick}>
      Show all {total}
    </button>
  );
}

export function Badge({ tone, children }: Parent & { tone: Tone }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function Notice({ tone, action, children }: Parent & { tone: Tone; action?: ComponentChildren }) {
  return (
    <div class={`notice ${tone}`} role={tone === "bad" ? "alert" : undefined}>
      <Icon name={tone} />
      <p>{typeof children === "string" ? printable(children) : children}</p>
      {action}
    </div>
  );
}

export function Stat({ name, value, note, tone }: { name: string; value?: string; note?: string; tone?: Tone }) {
  return (
    <div class="card stat">
      <span class="muted">{name}</span>
      <strong class={tone}>{value ?? none}</strong>
      <span class="note">{value && note}</span>
    </div>
  );
}

export function Empty({ title, icon = "empty", children }: Parent & { title: string; icon?: IconName }) {
  return (
    <div class="empty">
      <span class={icon === "warn" ? "bad" : "neutral"}>
        <Icon name={icon} />
      </span>
      <strong>{title}</strong>
      {children && <p class="muted">{children}</p>}
    </div>
  );
}

const errorTitles: Record<string, string> = {
  not_found: "Not found",
  permission_denied: "Access denied",
  invalid_argument: "Invalid request",
};

/** Shows a placeholder or an error until the query has data. */
export function Loaded<T>({
  query: { data, error },
  children,
}: {
  query: Query<T>;
  children?: (data: T) => ComponentChildren;
}) {
  if (data) return <>{children?.(data)}</>;
  if (error)
    return (
      <Empty icon="warn" title={errorTitles[error.code] ?? "Could not load"}>
        {error.message}
      </Empty>
    );
  return (
    <div class="skeleton" role="status" aria-label="Loading">
      <i />
      <i />
      <i />
    </div>
  );
}

export function Facts({ items }: { items: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(items).map(([name, value]) =>
        value ? (
          <div key={name}>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ) : null,
      )}
    </dl>
  );
}

export function Ago({ ms }: { ms: Numeric }) {
  if (!num(ms)) return <>{none}</>;
  const date = new Date(num(ms));
  return (
    <time dateTime={date.toISOString()} title={date.toString()}>
      {duration(Date.now() - num(ms)).split(" ")[0]} ago
    </time>
  );
}
