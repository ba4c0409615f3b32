import { useState } from "preact/hooks";
import type { ExplainReply, ExplainRequest } from "../api.gen";
import { onSubmit } from "../components/inputs";
import { Card, Facts, Loaded, Notice } from "../components/layout";
import { capitalize, label } from "../format";
import { useQuery } from "../query";

function parseAttributes(text: string): Record<string, unknown> {
  if (text.trim().startsWith("{")) return JSON.parse(text);
  const attributes = new Map<string, unknown>();
  for (const [index, line] of text.split("\n").entries()) {
    if (!line.trim()) continue;
    const [, key, value = ""] = /^([^=]+?)\s*=\s*(.*)$/.exec(line.trim()) ?? [];
    if (!key) throw new Error(`line ${index + 1} must have the form name=value`);
    if (attributes.has(key)) throw new Error(`line ${index + 1} repeats ${key}`);
    attributes.set(key, /^[[{]/.test(value) ? JSON.parse(value) : value);
  }
  return Object.fromEntries(attributes);
}

function Trace({ reply: { endpoint, error, stages = [], flags = [] } }: { reply: ExplainReply }) {
  const outcome = (text?: string, detail?: string[]) => (
    <>
      {text}
      <p class="note lines">{detail?.join("\n")}</p>
    </>
  );
  const unusable = [...stages, ...flags].some(({ detail }) => detail?.some((line) => /: wrong type( \(|$)/.test(line)));
  return (
    <>
      {endpoint ? (
        <Notice tone="good">
          Routed to <strong>{endpoint.variant}</strong> at {endpoint.address}
        </Notice>
      ) : (
        error && <Notice tone="warn">{error}</Notice>
      )}
      {unusable && (
        <Notice tone="warn">
          An attribute has the wrong type for a rule below. It satisfies neither the condition nor its negation.
        </Notice>
      )}
      <Facts
        items={Object.fromEntries([
          ...stages.map((s, i) => [`${i + 1}. ${capitalize(s.name ?? "")}`, outcome(s.result, s.detail)]),
          ...flags.map((f) => [
            f.flag,
            outcome(`${f.value_json ?? "The caller's default"} (${label(f.reason).toLowerCase()})`, f.detail),
          ]),
        ])}
      />
    </>
  );
}

export function Explain({ service }: { service: string }) {
  const [request, setRequest] = useState<ExplainRequest | null>(null);
  const [problem, setProblem] = useState("");
  const query = useQuery("Explain", request, 5000);
  const submit = onSubmit(({ unit, regions = "", attributes = "" }) => {
    try {
      setRequest({
        service,
        unit: unit?.trim(),
        regions: regions.split(/[\s,]+/).filter(Boolean),
        attributes: parseAttributes(attributes),
      });
      setProblem("");
    } catch (error) {
      setRequest(null);
      setProblem(`Invalid attributes: ${(error as Error).message}`);
    }
  });
  return (
    <Card title="Explain a request" note="See its route and flag values. Nothing is sent or recorded.">
      <form class="body stack" onSubmit={submit}>
        <div class="row">
          <label class="grow">
            User ID (targeting key)
            <input name="unit" placeholder="user-42" />
          </label>
          <label class="grow">
            Allowed regions
            <input name="regions" placeholder="Any" />
          </label>
        </div>
        <label>
          Attributes
          <textarea
            name="attributes"
            rows={2}
            placeholder={'One name=value per line, such as groups=["beta"], or a JSON object'}
          />
        </label>
        <div>
          <button type="submit" class="primary">
            Explain
          </button>
        </div>
        {problem && <Notice tone="bad">{problem}</Notice>}
        {request && <Loaded query={query}>{(reply) => <Trace reply={reply} />}</Loaded>}
      </form>
    </Card>
  );
}
