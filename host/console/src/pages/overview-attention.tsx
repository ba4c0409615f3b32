import { useState } from "preact/hooks";
import { call } from "../api";
import type { Alert, ServiceSummary } from "../api.gen";
import { type Headline, isPressing, triage } from "../attention";
import { Card, ShowAll } from "../components/layout";
import { printable } from "../format";
import { usePolling } from "../query";
import { serviceLink } from "../router";
import { LevelBadge } from "./summary-card";

const shownAtFirst = 5;

/** The host selects the services. Its pages can be short or empty, so this reads all of them. */
async function listReleases() {
  const services: ServiceSummary[] = [];
  let token: string | undefined;
  do {
    const page = await call("ListServiceSummaries", { view: "SUMMARY_VIEW_ATTENTION", page_token: token }, 15_000);
    services.push(...(page.services ?? []));
    token = page.next_page_token;
  } while (token);
  return services;
}

export function useAttention(alarms: Alert[]) {
  const { data: releases, error } = usePolling("releases", listReleases, 3000);
  return { error, loading: !releases && !error, ...triage(releases ?? [], alarms) };
}

export function Headlines({ title, headlines }: { title: string; headlines: Headline[] }) {
  const [expanded, setExpanded] = useState(false);
  if (!headlines.length) return null;
  const shown = headlines.filter((headline, index) => expanded || index < shownAtFirst || isPressing(headline));
  return (
    <Card
      title={title}
      actions={
        shown.length < headlines.length && <ShowAll total={headlines.length} onClick={() => setExpanded(true)} />
      }
    >
      <ul class="list headlines">
        {shown.map(({ service, summary, urgency }) => (
          <li key={service}>
            <a href={serviceLink(service)}>
              <span>
                <LevelBadge summary={summary} />
              </span>{" "}
              <strong>{service}</strong>{" "}
              <span>
                {urgency === "users failing" && <b class="bad">Failing now: </b>}
                {printable(summary.headline)}
              </span>
            </a>
          </li>
        ))}
      </ul>
    </Card>
  );
}
