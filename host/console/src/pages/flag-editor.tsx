import { useLayoutEffect, useMemo, useState } from "preact/hooks";
import type { FlagDetail } from "../api.gen";
import { Comparison, Impact } from "../components/definition";
import { confirmAction } from "../components/dialog";
import { onSubmit } from "../components/inputs";
import { Card, Empty, Loaded, Notice, Page } from "../components/layout";
import { flagName, loadFlag, segmentPrefix } from "../flags";
import { useQuery } from "../query";
import { flagLink, serviceLink } from "../router";
import { apply, diff, joinObject, serviceFile, splitObject } from "../service-file";
import { usePermissions } from "../session";
import { Draft, type Edits, inputKey, preset } from "./flag-draft";
import { describedBy, FieldError, FlagFields, SegmentFields, Text } from "./flag-form";

type Props = { service: string; flag?: string; segment: boolean };

function Editor({ service, flag, segment, opened }: Props & { opened?: FlagDetail }) {
  const [base, setBase] = useState(opened); // has no definition once the flag was deleted
  const [name, setName] = useState(flagName(flag));
  const [edits, setEdits] = useState<Edits>(flag || segment ? {} : { type: "bool" });
  const [conflict, setConflict] = useState<FlagDetail>();
  const [problems, setProblems] = useState(new Map<string, string>());
  const [busy, setBusy] = useState(false);
  const stored = useMemo(() => splitObject(base?.definition_json), [base]);
  const draft = new Draft(stored, flag ? edits : { ...preset(edits), ...edits });
  const form = { service, draft, problems, edit: (more: Edits) => setEdits((earlier) => ({ ...earlier, ...more })) };
  const key = (segment ? segmentPrefix : "") + name.trim();
  const section = segment ? "segments" : "flags";
  const problem = problems.get("");
  const nameError = problems.get(inputKey("name", { text: name }));
  useLayoutEffect(() => document.querySelector<HTMLElement>("[aria-invalid=true]")?.focus(), [problems]);

  async function review() {
    const request = serviceFile(service, [[section, joinObject([[name.trim(), draft.json()]])]]);
    // The flag is read after the revision, so a change between the two makes Apply fail.
    const preview = async (hint = "") => {
      const changes = await diff(request);
      const current = await loadFlag(service, key);
      if (current?.definition === base?.definition) return changes;
      if (!flag) throw new Error(`The name ${name} already exists. Choose another, or edit it on its page.`);
      setConflict(current ?? { definition_json: base?.definition_json });
      throw new Error(
        `${name} was ${current ? "changed" : "deleted"} while you were editing it. Nothing was saved, and your edits are kept.${hint}`,
      );
    };
    const shown = await preview();
    const change = shown.changes?.find((c) => c.path !== "service");
    if (!change) throw new Error("There are no changes to save.");
    confirmAction({
      title: `Save ${name}?`,
      verb: "Save",
      wide: true,
      askReason: true,
      effect: "The change applies to requests immediately.",
      children: (
        <>
          <Impact preview={shown} />
          <Comparison before={change.before} after={change.after} />
        </>
      ),
      async run(reason) {
        await apply({ ...request, reason }, () => preview(" Choose Cancel to see that change."));
        location.hash = flagLink(service, key);
        return `Saved ${name}`;
      },
    });
  }

  const submit = onSubmit(async () => {
    setBusy(true);
    setProblems(new Map());
    await review().catch((error: Error) => setProblems(draft.locate(error.message, section, name)));
    setBusy(false);
  });
  // The keys of routing and value flags exclude each other.
  const setType = (type: string) =>
    form.edit({
      type,
      ...(type === "routing"
        ? { value: "", default: "", no_default: false, values: [], allow_unnamed: false }
        : { variant: "" }),
    });
  const rebase = () => {
    setBase(conflict);
    setConflict(undefined);
    setProblems(new Map());
  };
  // The host abridges or omits a large definition, and saving that would lose rules.
  if (base && (!base.definition_json || /\.\.\. \(\d+ values, sha256 /.test(base.definition_json)))
    return (
      <Empty title="This definition is too large for the editor">
        Use <code>dona export</code> and <code>dona apply</code> to change it. If you move a long ID list to a segment,
        the flags that use it stay editable here.
      </Empty>
    );
  return (
    <form class="stack" onSubmit={submit}>
      <Card
        title="General"
        note={
          draft.checked("disabled") &&
          (flag
            ? "This flag stays disabled when you save. A new default is served immediately."
            : "This flag starts disabled and serves its default. After you save, its switch turns it on.")
        }
      >
        <div class="body fields">
          <label>
            Name
            <input
              required
              aria-label="Name"
              {...describedBy("name", nameError)}
              disabled={!!flag}
              value={name}
              onInput={(event) => setName(event.currentTarget.value)}
            />
            <FieldError id="name" error={nameError} />
          </label>
          {!segment && (
            <label>
              Type
              <select disabled={!!flag} value={draft.type()} onChange={(event) => setType(event.currentTarget.value)}>
                {["bool", "string", "number", "json", "routing"].map((type) => (
                  <option key={type}>{type}</option>
                ))}
              </select>
            </label>
          )}
          <Text {...form} label="Owner" field="owner" hint="Team or person" />
          <Text {...form} label="Description" field="description" />
        </div>
      </Card>
      {segment ? <SegmentFields {...form} /> : <FlagFields {...form} />}
      {problem && (
        <Notice tone="bad">
          <span class="lines">{problem}</span>
        </Notice>
      )}
      {conflict && (
        <Card
          title="Concurrent change"
          note="If you continue, the fields that you edited keep your values, and the others follow this change."
          actions={
            <button type="button" onClick={rebase}>
              Continue with my edits
            </button>
          }
        >
          <div class="body">
            <Comparison before={base?.definition} after={conflict.definition} />
          </div>
        </Card>
      )}
      <div class="row">
        <button type="submit" class="primary" disabled={busy}>
          Review changes
        </button>
        <a class="button" href={flag ? flagLink(service, flag) : serviceLink(service)}>
          Cancel
        </a>
      </div>
    </form>
  );
}

/** Edits a flag or segment, or creates one if flag is absent. It loads the definition only once. */
export function FlagEditor(props: Props) {
  const { service, flag, segment } = props;
  const [opened, setOpened] = useState<FlagDetail>();
  const query = useQuery("ListFlags", flag && !opened ? { service, flag } : null, Infinity);
  useLayoutEffect(() => setOpened((first) => first ?? query.data?.flags?.[0]), [query.data]);
  const editor = flag && !opened ? <Loaded query={query} /> : <Editor {...props} opened={opened} />;
  return (
    <Page
      title={flag ? `Edit ${flagName(flag)}` : `New ${segment ? "segment" : "flag"}`}
      parents={[
        ["Overview", "#/"],
        [service, serviceLink(service)],
      ]}
    >
      {usePermissions().change ? (
        editor
      ) : (
        <Empty icon="warn" title="Access denied">
          Editing requires the admin or deployer role.
        </Empty>
      )}
    </Page>
  );
}
