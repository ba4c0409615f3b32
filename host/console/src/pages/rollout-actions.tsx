import { type ApiError, call } from "../api";
import type { ControlRolloutRequestAction, ReleaseAction, RolloutStatus } from "../api.gen";
import { Confirm, openDialog } from "../components/dialog";
import { Notice } from "../components/layout";
import { stateName } from "../components/rollout-state";
import { printable } from "../format";
import { useQuery } from "../query";
import { actionKey, stillOffered } from "../summary";
import { showPreview } from "./rollout-preview";

type Look = {
  /** Replaces the host's label on the dialog's button. */
  verb?: (variant: string) => string;
  /** Replaces the verb and the variant in the dialog's title. */
  title?: (variant: string) => string;
  /** Whether it takes traffic from a version. */
  danger?: boolean;
  /** Whether its button stands out when the host recommends it. Giving up a release or a warning should not. */
  prominent?: boolean;
  result?: (variant: string) => string;
};

const looks: Partial<Record<ControlRolloutRequestAction, Look>> = {
  ACTION_ROLLBACK_TO: { verb: (variant) => `Go back to ${variant}`, danger: true, prominent: true },
  ACTION_ROLLBACK: { danger: true },
  ACTION_ABORT: { verb: () => "Abort", danger: true },
  ACTION_PROMOTE_STEP: { title: (variant) => `Move ${variant} to its next step` },
  ACTION_APPROVE: { prominent: true },
  ACTION_RESUME: { prominent: true },
  ACTION_ACCEPT_DIFFERENCE: { verb: () => "Accept", result: (variant) => `The differences of ${variant} are accepted` },
  ACTION_LIFT_QUARANTINE: { result: (variant) => `${variant} can be released again` },
};

const lookOf = ({ control }: ReleaseAction): Look => (control?.action && looks[control.action]) ?? {};

/** Commas separate differences, so the host escapes those in the name of a test. */
const differenceName = (difference: string) =>
  printable(difference.startsWith("check:") ? difference.replaceAll("%2C", ",") : difference);

const staleMessage = "The release changed while this dialog was open. Cancel and review it again.";

/** Sends an action's request, and returns the message of its success. */
async function perform(action: ReleaseAction, reason?: string) {
  if (action.weights) {
    await call("SetWeights", { ...action.weights, reason });
    return `${action.weights.shares?.[0]?.variant} has all traffic`;
  }
  const after = await call("ControlRollout", { ...action.control, reason });
  const result = lookOf(action).result?.(action.control?.variant ?? "");
  // A deferred rollback or abort is no success. The summary says what it waits for.
  const deferred = after.typed_alarms?.some(({ kind }) => kind === "KIND_DEFERRED");
  return result ?? (deferred ? "" : `The rollout of ${after.service} is ${stateName(after).toLowerCase()}`);
}

type Scope = { service?: string; variant?: string };
type Offer = { scope: Scope; action: ReleaseAction; status?: RolloutStatus };

/** Confirms an action as it was when its button was chosen. */
function ConfirmOffer({ scope, action, status }: Offer) {
  const { control, label = "" } = action;
  const look = lookOf(action);
  // Without names, the host accepts all that the rollout has found.
  const listed = control?.action === "ACTION_ACCEPT_DIFFERENCE" && (control.differences ?? status?.differences);
  const latest = useQuery("GetReleaseActions", scope, 1000).data;
  async function run(reason?: string) {
    if (!stillOffered(action, await call("GetReleaseActions", scope))) throw new Error(staleMessage);
    return perform(action, reason).catch((error: ApiError) => {
      // The host has just tried this request, so only a change since then can make it fail.
      throw error.code === "failed_precondition" ? new Error(staleMessage) : error;
    });
  }
  const verb = printable(look.verb?.(control?.variant ?? "") ?? label);
  const subject = control?.variant ?? (control && status?.canary_variant) ?? "";
  const title = look.title?.(subject) ?? (verb.includes(subject) ? verb : `${verb} ${subject}`);
  return (
    <Confirm
      title={`${scope.service}: ${title}?`}
      effect={printable(action.effect)}
      verb={verb}
      danger={look.danger}
      askReason
      obstacle={latest && !stillOffered(action, latest) ? staleMessage : undefined}
      run={run}
    >
      {listed && (
        <ul aria-label="Differences" class="differences">
          {listed.map((difference) => (
            <li key={difference}>
              <code>{differenceName(difference)}</code>
            </li>
          ))}
        </ul>
      )}
      <p class="note">The audit log records this with your identity.</p>
    </Confirm>
  );
}

function ReadOnly({ status }: { status?: RolloutStatus }) {
  const changes = status?.summary?.actions?.filter(({ kind }) => kind !== "KIND_REPORT") ?? [];
  const labels = changes.map(({ label }) => `“${printable(label)}”`);
  if (!labels.length) return null;
  return <p class="muted">Your role is read-only. An admin or a deployer can choose {labels.join(" or ")}.</p>;
}

type Props = {
  service?: string;
  status?: RolloutStatus;
  /** Whether the service has a newer rollout than status. Only its canary can still be acted on. */
  past?: boolean;
};

/** The buttons for what the host offers this user now, or why there are none. */
export function ReleaseActions({ service, status, past }: Props) {
  const scope = { service, variant: past ? status?.canary_variant : undefined };
  const { data: offers, error } = useQuery("GetReleaseActions", scope, 1000);
  if (error && !offers) return <Notice tone="bad">{`The actions could not be loaded: ${error.message}`}</Notice>;
  // The status is polled separately, so it can briefly be that of another rollout.
  if (!offers || (!past && offers.rollout_id !== status?.id)) return null;
  if (offers.read_only) return past ? null : <ReadOnly status={status} />;
  const [first] = offers.actions ?? [];
  const isUrged = status?.summary?.needs_attention && first?.finding && lookOf(first).prominent;
  return (
    <>
      {offers.actions?.map((action) => (
        <button
          key={actionKey(action)}
          type="button"
          class={isUrged && action === first ? "primary" : undefined}
          aria-haspopup="dialog"
          onClick={() => openDialog(<ConfirmOffer scope={scope} action={action} status={status} />)}
        >
          {printable(action.label)}
        </button>
      ))}
      {offers.previewable && status && !past && (
        <button type="button" aria-haspopup="dialog" onClick={() => showPreview(status)}>
          Preview
        </button>
      )}
    </>
  );
}
