// The dialogs that clear alarms. The host decides which of them a caller is offered.
import { call } from "../api";
import type { Alert, AlertRemedy } from "../api.gen";
import { confirmAction } from "../components/dialog";
import { plural, sum } from "../format";
import { Store } from "../store";

/** What the host reported when this tab adopted the store. */
export const adoptionWarnings = new Store<string[]>([]);

export function forgetMembers(ids: string[]) {
  confirmAction({
    title: `Forget ${ids.join(", ")}?`,
    effect:
      "Its alarm ends on all hosts, and it leaves the list until it returns. A gateway's proxies are reassigned whether or not you forget it.",
    verb: "Forget",
    async run() {
      const { forgotten = [] } = await call("ForgetMembers", { ids });
      if (!forgotten.length) throw new Error("It has shut down meanwhile, so there is nothing to forget.");
      return `Forgot ${forgotten.map(({ id }) => id).join(", ")}`;
    },
  });
}

/** Names the callers by ID, so that one which goes missing meanwhile is not forgotten unseen. */
export function forgetCallers(ids: string[], title = `Forget ${plural(ids.length, "missing caller")}?`) {
  confirmAction({
    title,
    effect:
      "Do this only for callers that have stopped: Dodona cannot confirm that. Their gaps end now, and stay in the record. The auditor's page shows who forgot them, and why.",
    verb: "Forget",
    danger: true,
    askReason: true,
    async run(reason) {
      const { total, callers = [] } = await call("ForgetCallers", { ids, reason }).catch((error) => {
        if (error.code === "not_found") return { total: 0, callers: [] };
        throw error;
      });
      if (!total)
        throw new Error("A caller has returned or ended meanwhile, so none was forgotten. Check the list again.");
      return `Forgot ${plural(sum(callers.map(({ count }) => count ?? 1)), "caller")}`;
    },
  });
}

/** plugin is KIND/NAME. */
export function reloadPlugin(plugin: string) {
  const [kind, name] = plugin.split("/");
  confirmAction({
    title: `Reload ${plugin}?`,
    verb: "Reload",
    effect:
      "This host reads its plugin settings again, starts a new process and switches to it once it passes its startup checks.",
    async run() {
      const { state } = await call("ReloadPlugin", { kind, name });
      return state === "stopped" ? `Read the settings; ${plugin} is not in use` : `${plugin} is ${state}`;
    },
  });
}

function adoptStore() {
  confirmAction({
    title: "Adopt the store?",
    effect:
      "All hosts continue from what the store holds now, and whatever it lacks is lost. First check the store setting, because the wrong database looks like data loss. Clients keep their configuration until you release the store.",
    verb: "Adopt",
    danger: true,
    children: (
      <label>
        Reason
        <input name="reason" required pattern=".*\S.*" autocomplete="off" placeholder="Why you accept the loss" />
      </label>
    ),
    async run(reason) {
      const { warnings = [] } = await call("AdoptStore", { reason });
      adoptionWarnings.set(warnings);
      return "Adopted the store. Restore your configuration, then release it.";
    },
  });
}

function releaseStore() {
  confirmAction({
    title: "Release the store?",
    effect:
      "All hosts send the store's configuration to clients, which lose whatever you have not restored, such as traffic splits, flags, policies and the pool. If no host has a copy of the rules, a version that you rolled back can get traffic again. A rollout that was in progress stays paused at 0% until you resume it. The host logs a warning for each problem that it finds.",
    verb: "Release",
    danger: true,
    askReason: true,
    async run(reason) {
      const { released } = await call("ReleaseStore", { reason });
      if (!released) throw new Error("The store has already been released.");
      adoptionWarnings.set([]);
      return "Released the store";
    },
  });
}

const remedies: Partial<Record<AlertRemedy, [verb: string, open: (targets: string[]) => void]>> = {
  REMEDY_FORGET_MEMBERS: ["Forget", forgetMembers],
  REMEDY_FORGET_CALLERS: ["Forget", forgetCallers],
  REMEDY_RELOAD_PLUGIN: ["Reload", ([plugin = ""]) => reloadPlugin(plugin)],
  REMEDY_ADOPT_STORE: ["Adopt", adoptStore],
  REMEDY_RELEASE_STORE: ["Release", releaseStore],
};

export function RemedyButton({ alarm: { remedy, targets = [] } }: { alarm: Alert }) {
  const offered = remedy && remedies[remedy];
  if (!offered) return null;
  const [verb, open] = offered;
  return (
    <button type="button" onClick={() => open(targets)}>
      {verb}
    </button>
  );
}
