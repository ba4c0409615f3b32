const circle = "M2.5 10a7.5 7.5 0 1 0 15 0a7.5 7.5 0 1 0-15 0";

const paths = {
  overview: "M3 3h5.5v7H3zM11.5 3H17v4h-5.5zM11.5 10H17v7h-5.5zM3 13h5.5v4H3z",
  plugins: "M7 2.5V6M13 2.5V6M4.5 6h11v3a5.5 5.5 0 0 1-11 0zM10 14.5v3",
  egress: `${circle}h15M10 2.5c-4 4-4 11 0 15c4-4 4-11 0-15`,
  residency:
    "M10 17.5c-3.5-3.5-5.5-6.3-5.5-9.2a5.5 5.5 0 0 1 11 0c0 2.9-2 5.7-5.5 9.2M8 8.3a2 2 0 1 0 4 0a2 2 0 1 0-4 0",
  audit: "M4.5 2.5h11v15h-11zM7.5 6.5h5M7.5 10h5M7.5 13.5h3",
  good: `${circle}M6.8 10.2l2.2 2.2l4.2-4.6`,
  bad: `${circle}M7.5 7.5l5 5M12.5 7.5l-5 5`,
  warn: "M10 3l7.8 13.5H2.2zM10 8.5v3M10 14v.1",
  info: `${circle}M10 6v4l2.5 2`,
  neutral: `${circle}M7 10h6`,
  empty: "M2.5 11l2.5-7h10l2.5 7v5h-15zM2.5 11H7l1 2h4l1-2h4.5",
  theme: "M16.5 12A7 7 0 1 1 8 3.5a6.5 6.5 0 0 0 8.5 8.5",
  exit: "M8 3.5H3.5v13H8M8 10h9M14 7l3 3l-3 3",
};

export type IconName = keyof typeof paths;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 20 20" aria-hidden="true">
      <path d={paths[name]} />
    </svg>
  );
}
