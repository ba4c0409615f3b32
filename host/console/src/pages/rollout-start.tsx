import { useLayoutEffect, useState } from "preact/hooks";
import { call } from "../api";
import type { RolloutChoices } from "../api.gen";
import { Definition, Impact } from "../components/definition";
import { Confirm, openDialog } from "../components/dialog";
import { Select } from "../components/inputs";
import { Loaded, Notice } from "../components/layout";
import { stateName } from "../components/rollout-state";
import { type Query, useQuery } from "../query";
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

type ChoiceProps = { name: string; value: string; onChange: (value: string) => void; options: string[] };

/** Starts without a selection, unless it has a value. */
function VariantChoice({ options, ...props }: ChoiceProps) {
  const placeholder = props.value ? [] : [["", "Choose a variant"]];
  return (
    // biome-ignore lint/a11y/noLabelWithoutControl: Select renders the control
    <label>
      {props.name}
      <Select {...props} options={[...placeholder, ...options.map((option) => [option])]} />
    </label>
  );
}

/** Warns if the variant's latest rollout has failed. */
function EarlierAttempt({ service, variant }: { service: string; variant: string }) {
  const rollouts = useQuery("ListRollouts", { service }, Infinity).data?.rollouts;
  const last = rollouts?.find(({ status }) => status?.canary_variant === variant)?.status;
  if (!last || last.state === "STATE_PROMOTED") return null;
  return (
    <Notice tone="warn">
      The last rollout of {variant} was {stateName(last).toLowerCase()}.
    </Notice>
  );
}

function StartRollout({ service, choices }: { service: string; choices: RolloutChoices }) {
  const { stable_variants: stables = [], newest = "", obstacle } = choices;
  // Without weights every variant serves, so the user names the stable one.
  const [stable, setStable] = useState(stables.length === 1 ? (stables[0] ?? "") : "");
  const candidates = choices.candidates?.filter((variant) => variant !== stable) ?? [];
  const [chosen, setChosen] = useState(newest);
  const canary = candidates.includes(chosen) ? chosen : "";
  const complete = Boolean(stable && canary);
  const [query, setQuery] = useState<Query<Plan>>({});
  useLayoutEffect(() => {
    let show = setQuery;
    show({});
    if (complete)
      loadPlan(service, canary, stable).then(
        (data) => show({ data }),
        (error) => show({ error }),
      );
    return () => {
      show = () => {};
    };
  }, [service, canary, stable, complete]);

  const plan = query.data;
  async function run(reason?: string) {
    const { rollout_id: id } = await apply({ ...plan?.request, reason }, async () => {
      const latest = await loadPlan(service, canary, stable);
      if (JSON.stringify(latest.change) === JSON.stringify(plan?.change) && latest.template === plan?.template)
        return latest.preview;
      throw new Error("The service changed while this dialog was open. Cancel and review it again.");
    });
    location.hash = rolloutLink(service, id);
    return `Started the rollout of ${canary}`;
  }
  return (
    <Confirm
      title={`Start a rollout of ${service}`}
      verb="Start"
      effect={obstacle ?? (complete ? `${canary} replaces ${stable} in steps.` : "Choose what to roll out.")}
      askReason={!obstacle}
      // Any other change, such as the return to a variant that has become a standby, would skip the checks.
      disabled={plan?.change?.action !== "start"}
      run={run}
    >
      {!obstacle && (
        <div class="fields">
          {stables.length > 1 && (
            <VariantChoice name="Stable variant" value={stable} onChange={setStable} options={stables} />
          )}
          <VariantChoice name="New variant" value={canary} onChange={setChosen} options={candidates} />
        </div>
      )}
      {complete && <EarlierAttempt service={service} variant={canary} />}
      {complete && (
        <Loaded query={query}>
          {({ preview, template }) => (
            <>
              <Impact preview={preview} />
              <div>
                <h3>Stored rollout settings</h3>
                {template && <Definition text={template} />}
                <p class="note">
                  {template ? "Other settings have their defaults." : "This service has none, so the defaults apply."}
                </p>
              </div>
            </>
          )}
        </Loaded>
      )}
    </Confirm>
  );
}

/** Reads the choices when it opens, and keeps them, so that polling cannot change the selection. */
function StartDialog({ service }: { service: string }) {
  const [choices, setChoices] = useState<RolloutChoices>();
  useLayoutEffect(() => {
    call("GetReleaseActions", { service }).then(
      ({ start }) => setChoices(start),
      (error: Error) => setChoices({ obstacle: error.message }),
    );
  }, [service]);
  return choices ? <StartRollout service={service} choices={choices} /> : null;
}

/** Without a candidate, its dialog says what a rollout needs. */
export function StartButton({ service, onlyIfPossible }: { service: string; onlyIfPossible?: boolean }) {
  const start = useQuery("GetReleaseActions", { service }, 5000).data?.start;
  if (!start || (onlyIfPossible && !start.candidates)) return null;
  return (
    <button type="button" aria-haspopup="dialog" onClick={() => openDialog(<StartDialog service={service} />)}>
      Start rollout
    </button>
  );
}
