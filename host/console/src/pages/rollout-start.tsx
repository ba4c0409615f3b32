import { useLayoutEffect, useState } from "preact/hooks";
import { call } from "../api";
import type { StatusReply } from "../api.gen";
import { Definition, Impact } from "../components/definition";
import { Confirm } from "../components/dialog";
import { Choice } from "../components/inputs";
import { Loaded, Notice } from "../components/layout";
import { isLive, stateName, transition } from "../components/rollout-state";
import { basisPoints } from "../components/split";
import type { Query } from "../query";
import { rolloutLink } from "../router";
import { apply, diff, serviceFile } from "../service-file";

type Plan = Awaited<ReturnType<typeof loadPlan>>;

/** Previews the rollout, with the service's stored settings as YAML. */
async function loadPlan(service: string, variant: string, from: string) {
  const file = serviceFile(service, [
    ["variant", JSON.stringify(variant)],
    ["from", JSON.stringify(from)],
  ]);
  const request = { ...file, retry: true };
  const preview = await diff(request);
  const { content = "" } = await call("Export", { service });
  const template = /^rollout:\n((?: .*\n)*)/m.exec(content)?.[1]?.replace(/^ {2}/gm, "");
  const change = preview.changes?.find((c) => c.path === "variant");
  return { request, preview, change, template };
}

function obstacle({ rollout }: StatusReply, candidates: string[]) {
  if (rollout && isLive(rollout))
    return `Rollout ${transition(rollout)} is ${stateName(rollout).toLowerCase()}. Wait for it or abort it first.`;
  return candidates.length
    ? ""
    : "There is no variant to roll out. Register endpoints of a new variant first; quarantined variants are not offered.";
}

export function StartRollout({ service, status }: { service: string; status: StatusReply }) {
  const { endpoints = [], weights = [], quarantined_variants: quarantined = [] } = status.config ?? {};
  const variants = [...new Set(endpoints.map((e) => e.variant ?? ""))].filter((v) => !quarantined.includes(v)).sort();
  // Without weights every variant serves, so the user names the stable one.
  const weighted = weights.toSorted((a, b) => basisPoints(b) - basisPoints(a))[0]?.variant;
  const [stable, setStable] = useState(weighted ?? variants[0] ?? "");
  const candidates = variants.filter((v) => v !== stable);
  const [chosen, setChosen] = useState("");
  const canary = candidates.includes(chosen) ? chosen : (candidates.at(-1) ?? "");
  const blocked = obstacle(status, candidates);
  const [query, setQuery] = useState<Query<Plan>>({});
  useLayoutEffect(() => {
    let show = setQuery;
    show({});
    if (!blocked)
      loadPlan(service, canary, stable).then(
        (data) => show({ data }),
        (error) => show({ error }),
      );
    return () => {
      show = () => {};
    };
  }, [service, canary, stable, blocked]);

  const plan = query.data;
  const immediate = plan?.change?.action === "update"; // a return to the standby variant has no steps
  async function run(reason?: string) {
    const { rollout_id: id } = await apply({ ...plan?.request, reason }, async () => {
      const latest = await loadPlan(service, canary, stable);
      if (JSON.stringify(latest.change) === JSON.stringify(plan?.change) && latest.template === plan?.template)
        return latest.preview;
      throw new Error("The service changed while this dialog was open. Cancel and review it again.");
    });
    if (!id) return `Moved all traffic to ${canary}`;
    location.hash = rolloutLink(service, id);
    return `Started the rollout of ${canary}`;
  }
  const last = status.rollout;
  return (
    <Confirm
      title={`Start a rollout of ${service}`}
      verb={immediate ? "Move all traffic" : "Start"}
      effect={blocked || `Traffic moves from ${plan?.change?.before?.trim() ?? stable} to ${canary}.`}
      askReason={!blocked}
      disabled={!plan?.change}
      run={run}
    >
      {!blocked && (
        <>
          <div class="fields">
            {!weighted && <Choice name="Stable variant" value={stable} onChange={setStable} options={variants} />}
            <Choice name="New variant" value={canary} onChange={setChosen} options={candidates} />
          </div>
          {last?.canary_variant === canary && last.state !== "STATE_PROMOTED" && (
            <Notice tone="warn">
              The last rollout of {canary} was {stateName(last).toLowerCase()}.
            </Notice>
          )}
          <Loaded query={query}>
            {({ preview, template }) => (
              <>
                <Impact preview={preview} />
                {!immediate && (
                  <div>
                    <h3>Stored rollout settings</h3>
                    {template && <Definition text={template} />}
                    <p class="note">
                      {template
                        ? "Other settings have their defaults."
                        : "This service has none, so the defaults apply."}
                    </p>
                  </div>
                )}
              </>
            )}
          </Loaded>
        </>
      )}
    </Confirm>
  );
}
