import { useState } from "preact/hooks";
import type { Alert } from "../api.gen";
import { Icon } from "../components/icon";
import { Card, Notice, ShowAll } from "../components/layout";
import { printable } from "../format";
import { useStore } from "../store";
import { adoptionWarnings, RemedyButton } from "./alarm-remedies";

const shownAtFirst = 5;

/** The text of a missing member's alarm counts the seconds, and its button must not be replaced under the pointer. */
const keyOf = ({ remedy, source, targets, text }: Alert) =>
  remedy === "REMEDY_FORGET_MEMBERS" ? `${source} ${targets}` : text;

/** An alarm about a service is never collapsed, because its users may be affected. Nor is one with a button. */
export function Alarms({ alarms }: { alarms: Alert[] }) {
  const [expanded, setExpanded] = useState(false);
  const shown = alarms.filter(({ service, remedy }, index) => expanded || index < shownAtFirst || (service ?? remedy));
  const warnings = useStore(adoptionWarnings);
  const awaitsRelease = alarms.some(({ remedy }) => remedy === "REMEDY_RELEASE_STORE");
  return (
    <Card
      title="Alarms"
      actions={shown.length < alarms.length && <ShowAll total={alarms.length} onClick={() => setExpanded(true)} />}
    >
      <ul class="list alarms bad">
        {shown.map((alarm) => (
          <li key={keyOf(alarm)}>
            <Icon name="warn" />
            <p>{printable(alarm.text)}</p>
            <RemedyButton alarm={alarm} />
          </li>
        ))}
      </ul>
      {awaitsRelease &&
        warnings.map((text) => (
          <Notice key={text} tone="warn">
            {text}
          </Notice>
        ))}
    </Card>
  );
}
