import type { CallFlow, Region } from "../api.gen";
import { draw } from "../flow-picture";

/** The picture of calls between regions, with the same markup as on the auditor's page. */
export function FlowPicture({ flows, regions }: { flows: CallFlow[]; regions: Region[] }) {
  const { height, bands, rows, lines, legend, collapsed, omitted } = draw(flows, regions);
  return (
    <figure class="body">
      <svg
        class="flow-picture"
        viewBox={`0 0 760 ${height}`}
        role="img"
        aria-label="Calls between regions. The tables below have the same numbers."
      >
        <text class="heading" x="16" y="14">
          Calls from
        </text>
        <text class="heading" x="574" y="14">
          Calls to
        </text>
        {bands.map((band) => (
          <g key={`band ${band.y}`} transform={`translate(0 ${band.y})`}>
            <rect class={band.class} x="2" width="756" height={band.height} rx="10" />
            <text class="name" x="16" y="19">
              {band.label}
            </text>
          </g>
        ))}
        {rows.map((row) => (
          <g key={`row ${row.y}`}>
            <title>{row.title}</title>
            {[16, 574].flatMap((x) => [
              <rect key={x} class="region" x={x} y={row.y} width="170" height={row.height} rx="6" />,
              <text key={x + 85} x={x + 85} y={row.textY} text-anchor="middle">
                {row.label}
              </text>,
            ])}
          </g>
        ))}
        {lines.map((line) => (
          <g key={`line ${line.y}`} class={`tone-${line.tone}`}>
            <path class="line" d={line.path} stroke-width={line.width} />
            <path class="arrow" d={line.arrow} />
            <rect class="pill" x="194" y={line.y - 8} width={2 * line.half} height="16" rx="8" />
            <text class="count" x={194 + line.half} y={line.y + 4} text-anchor="middle">
              {line.label}
            </text>
          </g>
        ))}
      </svg>
      <ul class="flow-legend">
        {legend.map((tone) => (
          <li key={tone.name} class={`tone-${tone.name}`}>
            {tone.label}
          </li>
        ))}
      </ul>
      <figcaption class="note">
        {collapsed && "The regions of each boundary are drawn as one. "}
        {omitted > 0 && `Lines that are not drawn, starting with the least serious: ${omitted}.`}
      </figcaption>
    </figure>
  );
}
