import type { FlowPictureShape, FlowPicture as Picture } from "../api.gen";

function Shape({ shape }: { shape: FlowPictureShape }) {
  const { x = 0, y = 0, width, height, radius, text, path, stroke = 0 } = shape;
  if (path) return <path class={shape.class} d={path} stroke-width={stroke} />;
  if (text)
    return (
      <text class={shape.class} x={x} y={y}>
        {text}
      </text>
    );
  return <rect class={shape.class} x={x} y={y} width={width} height={height} rx={radius} />;
}

/** Shows the host's picture of calls between regions, with the same markup as the auditor's page. */
export function FlowPicture({ picture }: { picture: Picture }) {
  return (
    <figure class="body flow-figure">
      {picture.drawings?.map((drawing) => (
        <svg
          key={drawing.class}
          class={`flow-picture ${drawing.class}`}
          viewBox={`0 0 ${drawing.width} ${drawing.height}`}
          role="img"
          aria-label="Calls between regions. The tables below have the same numbers."
        >
          {drawing.shapes?.map((shape, i) => (
            <Shape key={i} shape={shape} />
          ))}
        </svg>
      ))}
      <ul class="flow-legend">
        {picture.legend?.map((tone) => (
          <li key={tone.name} class={`tone-${tone.name}`}>
            {tone.label}
          </li>
        ))}
      </ul>
      <figcaption class="note">{picture.caption}</figcaption>
    </figure>
  );
}
