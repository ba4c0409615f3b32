import { call } from "../api";
import type {
  ControlRolloutRequestAction,
  ReleaseSummaryAction,
  ReleaseSummaryActionKind,
  RolloutStatus,
} from "../api.gen";
import { Confirm, openDialog } from "../components/dialog";
import { isLive } from "../components/rollout-state";
import { printable } from "../format";
import { useQuery } from "../query";
import { usePermissions } from "../session";
import { actionKey, stillOffered } from "../summary";
import { abortEffect, approveEffect, describeResult, resumeEffect } from "./rollout-actions";

type Control = {
  request: ControlRolloutRequestAction;
  verb: (variant: string) => string;
  /** Whether it takes traffic from a version. */
  danger?: boolean;
  /** Whether its button stands out when the host recommends it. Giving up a release or a warning should not. */
  prominent?: boolean;
  title: (status: RolloutStatus, variant: string) => string;
  effect: (status: RolloutStatus, variant: string) => string;
  result?: (variant: string) => string;
};

function goBackEffect(status: RolloutStatus, target: string) {
  const { canary_variant: canary, stable_variant: stable } = status;
  const undoesLatest = target === stable || status.state === "STATE_PROMOTED";
  const ending = isLive(status) ? `The rollout of ${canary} ends. ` : "";
  return (
    `${ending}All traffic returns to ${target}, as soon as it can serve. ` +
    `${undoesLatest ? canary : stable} is quarantined: it gets no more requests, and dona run stops its instances. ` +
    "Changes to your data, such as migrations, are not undone."
  );
}

const retryEffect = (variant: string) =>
  `If the service has automatic rollouts and no newer version, ${variant} gets a new rollout once it runs. ` +
  "Otherwise, start one yourself.";

function acceptEffect(status: RolloutStatus, variant: string) {
  const effect = `The differences below will no longer cause a warning or a rollback of ${variant}, even if users are affected. Everything else is still compared.`;
  if (variant !== status.canary_variant) return effect;
  if (isLive(status)) return `${effect} The comparison starts again, and the rollout continues.`;
  if (status.state !== "STATE_ROLLED_BACK") return effect;
  return `${effect} If they caused its rollback, its quarantine is lifted. ${retryEffect(variant)}`;
}

const controls: Partial<Record<ReleaseSummaryActionKind, Control>> = {
  KIND_GO_BACK: {
    request: "ACTION_ROLLBACK_TO",
    verb: (variant) => `Go back to ${variant}`,
    prominent: true,
    danger: true,
    title: ({ service }, variant) => `Go back to ${service} ${variant}?`,
    effect: goBackEffect,
  },
  KIND_GO_BACK_AND_START: {
    request: "ACTION_ROLLBACK_TO",
    verb: (variant) => `Go back to ${variant}`,
    prominent: true,
    danger: true,
    title: ({ service }, variant) => `Go back to ${service} ${variant}?`,
    effect: (status, variant) =>
      `${variant} has stopped, so you must start it after you confirm. No traffic moves until then. ${goBackEffect(status, variant)}`,
  },
  KIND_ACCEPT: {
    request: "ACTION_ACCEPT_DIFFERENCE",
    verb: () => "Accept",
    title: ({ service }, variant) => `Accept this behaviour of ${service} ${variant}?`,
    effect: acceptEffect,
    result: (variant) => `The differences of ${variant} are accepted`,
  },
  KIND_APPROVE: {
    request: "ACTION_APPROVE",
    verb: () => "Approve",
    prominent: true,
    title: ({ service, canary_variant }) => `Approve ${service} ${canary_variant}?`,
    effect: approveEffect,
  },
  KIND_RESUME: {
    request: "ACTION_RESUME",
    verb: () => "Resume",
    prominent: true,
    title: ({ service, canary_variant }) => `Resume ${service} ${canary_variant}?`,
    effect: () => resumeEffect,
  },
  KIND_ABORT: {
    request: "ACTION_ABORT",
    verb: () => "Abort",
    danger: true,
    title: ({ service, canary_variant }) => `Abort ${service} ${canary_variant}?`,
    effect: abortEffect,
  },
  KIND_TRY_AGAIN: {
    request: "ACTION_LIFT_QUARANTINE",
    verb: () => "Try again",
    title: ({ service }, variant) => `Try ${service} ${variant} again?`,
    effect: (_, variant) => `${variant} may receive traffic again, also from flags. ${retryEffect(variant)}`,
    result: (variant) => `${variant} can be released again`,
  },
};

/** The host rejects a variant in any other request. */
const requestsWithVariant: ControlRolloutRequestAction[] = [
  "ACTION_ROLLBACK_TO",
  "ACTION_ACCEPT_DIFFERENCE",
  "ACTION_LIFT_QUARANTINE",
];

const staleMessage = "The release changed while this dialog was open. Cancel and review it again.";

type Offer = { shown: RolloutStatus; action: ReleaseSummaryAction; control: Control };

/** Confirms an action of the summary that was on the screen when its button was chosen. */
function ConfirmOffer({ shown, action, control }: Offer) {
  const { service } = shown;
  const { variant = "", differences } = action;
  // Without names, the host accepts all that the rollout has found.
  const listed = differences ?? (action.kind === "KIND_ACCEPT" ? shown.differences : undefined);
  const latest = useQuery("GetRollout", { service }, 1000).data;
  const stale = latest && !stillOffered(action, shown, latest.status);
  async function run(reason?: string) {
    const { status: now } = await call("GetRollout", { service });
    if (!stillOffered(action, shown, now)) throw new Error(staleMessage);
    const target = requestsWithVariant.includes(control.request) ? { variant, differences } : {};
    const after = await call("ControlRollout", {
      service,
      rollout_id: shown.id,
      action: control.request,
      reason,
      ...target,
    });
    return control.result?.(variant) ?? describeResult(after);
  }
  return (
    <Confirm
      title={control.title(shown, variant)}
      effect={control.effect(shown, variant)}
      verb={control.verb(variant)}
      danger={control.danger}
      askReason
      obstacle={stale ? staleMessage : undefined}
      run={run}
    >
      {listed && (
        <ul aria-label="Differences" class="differences">
          {listed.map((difference) => (
            <li key={difference}>
              <code>{printable(difference)}</code>
            </li>
          ))}
        </ul>
      )}
      <p class="note">The audit log records this with your identity.</p>
    </Confirm>
  );
}

/** The buttons for the actions that change something, or why the user has none. */
export function SummaryActions({ status }: { status: RolloutStatus }) {
  const { change } = usePermissions();
  const offers = (status.summary?.actions ?? []).flatMap((action) => {
    const control = action.kind && controls[action.kind];
    return control ? [{ shown: status, action, control }] : [];
  });
  if (!offers.length) return null;
  if (!change) {
    const labels = offers.map(({ action }) => `“${printable(action.label)}”`);
    return <p class="muted">Your role is read-only. An admin or a deployer can choose {labels.join(" or ")}.</p>;
  }
  const recommended = status.summary?.needs_attention ? status.summary.actions?.[0] : undefined;
  return (
    <>
      {offers.map((offer) => (
        <button
          key={actionKey(offer.action)}
          type="button"
          class={offer.action === recommended && offer.control.prominent ? "primary" : undefined}
          aria-haspopup="dialog"
          onClick={() => openDialog(<ConfirmOffer {...offer} />)}
        >
          {printable(offer.action.label)}
        </button>
      ))}
    </>
  );
}
