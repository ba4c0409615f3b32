import { useState } from "preact/hooks";
import type { Alert } from "../api.gen";
import { Icon } from "../components/icon";
import { Card, ShowAll } from "../components/layout";
import { printable } from "../format";

/** An alarm about a service is never collapsed, because its users may be affected. */
export function Alarms({ alarms }: { alarms: Alert[] }) {
  const [expanded, setExpanded] = useState(false);
  const shown = alarms.filter(({ service }, index) => expanded || index < 5 || service);
  return (
    <Card
      title="Alarms"
      actions={shown.length < alarms.length && <ShowAll total={alarms.length} onClick={() => setExpanded(true)} />}
    >
      <ul class="list alarms bad">
        {shown.map(({ text }) => (
          <li key={text}>
            <Icon name="warn" />
            <p>{printable(text)}</p>
          </li>
        ))}
      </ul>
    </Card>
  );
}
