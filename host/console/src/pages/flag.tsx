import { useEffect, useRef, useState } from "preact/hooks";
import { call } from "../api";
import type { FlagChange, FlagDetail, FlagRule } from "../api.gen";
import { Comparison, Definition } from "../components/definition";
import { confirmAction, openDialog } from "../components/dialog";
import { Ago, Badge, Card, Empty, Facts, Loaded, Notice, Page } from "../components/layout";
import { Pager } from "../components/table";
import { flagName, isSegment } from "../flags";
import { capitalize, clock, day, num, plural } from "../format";
import { refresh, usePagedQuery, useQuery } from "../query";
import { flagLink, serviceLink } from "../router";
import { usePermissions } from "../session";
import { Revert } from "./flag-revert";
import { KillSwitch, positions } from "./flag-switch";

type Target = { service: string; flag: string; detail?: FlagDetail };

function confirmDelete({ service, flag, detail }: Target) {
  confirmAction({
    title: `Delete ${flagName(flag)}?`,
    verb: "Delete",
    danger: true,
    askReason: true,
    effect: `${isSegment(flag) ? "" : "Clients fall back to the default in their code. "}You can restore it from its history.`,
    async run(reason) {
      await call("SetFlag", { rule: { service, flag }, delete: true, expected_version: detail?.version, reason });
      return `Deleted ${flagName(flag)}`;
    },
  });
}

function Change({ target, change, latest }: { target: Target; change: FlagChange; latest: FlagChange }) {
  const isLatest = change.number === latest.number;
  const [toggled, setOpen] = useState<boolean>();
  const open = toggled ?? isLatest;
  const definition = isLatest ? change.before : change.after;
  return (
    <li class="stack">
      <div class="row">
        <div class="grow">
          <strong>
            #{change.number} {capitalize(change.action ?? "")}
          </strong>{" "}
          <span class="note">
            {day(change.unix_ms)} {clock(change.unix_ms)} · {change.actor}
          </span>
          <p class="lines">{change.reason}</p>
          <p class="note">{change.notes?.join("; ")}</p>
        </div>
        <button type="button" class="link" aria-expanded={open} onClick={() => setOpen(!open)}>
          {open ? "Hide" : "Show"} change
        </button>
        {usePermissions().change && definition && definition !== latest.after && (
          <button type="button" onClick={() => openDialog(<Revert {...target} change={change} latest={latest} />)}>
            {isLatest ? "Revert" : `Revert to #${change.number}`}
          </button>
        )}
      </div>
      {open && <Comparison before={change.before} after={change.after} />}
    </li>
  );
}

function History(target: Target) {
  const query = usePagedQuery("ListFlagChanges", { service: target.service, flag: target.flag }, 10, Infinity);
  const latest = useRef<FlagChange>({});
  if (query.paging.index === 0) latest.current = query.data?.changes?.[0] ?? {};
  return (
    <Card title="History">
      <Loaded query={query.error?.code === "not_found" ? { data: { changes: undefined } } : query}>
        {({ changes }) =>
          changes ? (
            <ol class="list">
              {changes.map((change) => (
                <Change key={change.number} target={target} change={change} latest={latest.current} />
              ))}
            </ol>
          ) : (
            <Empty title="No recorded changes" />
          )
        }
      </Loaded>
      <Pager paging={query.paging} />
    </Card>
  );
}

function Details({ service, detail, rule }: { service: string; detail: FlagDetail; rule?: FlagRule }) {
  const unavailable = detail.unavailable_variants;
  return (
    <Card title="Details" actions={rule && <KillSwitch service={service} flag={rule} unavailable={unavailable} />}>
      <Facts
        items={{
          ...(rule && { State: rule.disabled ? "Disabled" : "Enabled", ...positions(rule, unavailable) }),
          Owner: detail.info?.owner ?? "None",
          "Last change": detail.changed_unix_ms ? <Ago ms={detail.changed_unix_ms} /> : "Unknown",
          "Last use": detail.last_used_unix_ms ? <Ago ms={detail.last_used_unix_ms} /> : "None reported",
        }}
      />
    </Card>
  );
}

export function Flag({ service, flag }: Target) {
  const { change } = usePermissions();
  // Definitions can be large, so only the summary is polled, and a change reloads the rest.
  const summaries = useQuery("ListFlags", { service }).data;
  const summary = summaries?.flags?.find((f) => f.flag === flag);
  const stamp = summaries && `${summary?.version} ${summary?.changed_unix_ms}`;
  useEffect(() => void (stamp && refresh()), [stamp]);
  const query = useQuery("ListFlags", { service, flag }, Infinity);
  const status = useQuery("GetStatus", isSegment(flag) ? null : { service }, Infinity);
  const detail = query.data?.flags?.[0];
  const target = { service, flag, detail };
  return (
    <Page
      title={flagName(flag)}
      parents={[
        ["Overview", "#/"],
        [service, serviceLink(service)],
      ]}
      badge={
        <>
          {isSegment(flag) && <Badge tone="neutral">Segment</Badge>}
          {detail?.info?.server_only && <Badge tone="info">Server only</Badge>}
        </>
      }
      note={detail?.info?.description}
      actions={
        change &&
        detail && (
          <>
            <button type="button" class="bad" onClick={() => confirmDelete(target)}>
              Delete
            </button>
            <a class="button primary" href={`${flagLink(service, flag)}/edit`}>
              Edit
            </a>
          </>
        )
      }
    >
      {num(summary?.type_errors) > 0 && (
        <Notice tone="warn">
          {plural(summary?.type_errors, "type error")}, the last one <Ago ms={summary?.last_type_error_unix_ms} />.
          Clients sent an attribute that a rule could not use, so that rule did not match.
        </Notice>
      )}
      {query.error?.code === "not_found" ? (
        <Notice tone="warn">{flagName(flag)} does not exist. If it was deleted, its history can restore it.</Notice>
      ) : (
        <Loaded query={query}>
          {() => (
            <div class="columns">
              <Card title="Definition" note="As in a service file.">
                <div class="body">
                  <Definition text={detail?.definition} />
                </div>
              </Card>
              <Details
                service={service}
                detail={summary ?? detail ?? {}}
                rule={status.data?.config?.flags?.find((f) => f.flag === flag)}
              />
            </div>
          )}
        </Loaded>
      )}
      <History {...target} />
    </Page>
  );
}
