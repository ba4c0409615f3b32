const tabs = { Pool: "#/egress", Traffic: "#/egress/traffic" };

export function EgressTabs({ current }: { current: keyof typeof tabs }) {
  return (
    <nav class="menu tabs" aria-label="Egress">
      {Object.entries(tabs).map(([name, href]) => (
        <a key={name} href={href} aria-current={name === current ? "page" : undefined}>
          {name}
        </a>
      ))}
    </nav>
  );
}
