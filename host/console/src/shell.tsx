import { useErrorBoundary, useLayoutEffect, useRef } from "preact/hooks";
import type { Caller } from "./api.gen";
import { Overlays } from "./components/dialog";
import { Icon } from "./components/icon";
import { Empty, Notice, Page } from "./components/layout";
import { isSegment } from "./flags";
import { capitalize } from "./format";
import { Audit } from "./pages/audit";
import { Egress } from "./pages/egress";
import { Traffic } from "./pages/egress-traffic";
import { Flag } from "./pages/flag";
import { FlagEditor } from "./pages/flag-editor";
import { Overview } from "./pages/overview";
import { Plugins } from "./pages/plugins";
import { Residency } from "./pages/residency";
import { Rollout } from "./pages/rollout";
import { Service } from "./pages/service";
import { failing } from "./query";
import { route } from "./router";
import { permissions, signOut, token } from "./session";
import { useStore } from "./store";
import { toggleTheme } from "./theme";

function Content({ path }: { path: string }) {
  const [error] = useErrorBoundary(reportError);
  const [section, service, child, id, action] = path.replace(/%3A/gi, ":").split("/");
  if (error)
    return (
      <Page title="Error">
        <Empty icon="warn" title="This page could not be displayed">
          {String(error)}
        </Empty>
      </Page>
    );
  if (section === "services" && service) {
    if (child === "rollouts") return <Rollout service={service} id={id} />;
    if (child === "new") return <FlagEditor service={service} segment={id === "segment"} />;
    if (child !== "flags" || !id) return <Service service={service} />;
    if (action === "edit") return <FlagEditor service={service} flag={id} segment={isSegment(id)} />;
    return <Flag service={service} flag={id} />;
  }
  if (section === "plugins") return <Plugins />;
  if (section === "egress") return service === "traffic" ? <Traffic /> : <Egress />;
  if (section === "residency") return <Residency />;
  if (section === "audit") return <Audit />;
  if (!section || section === "services") return <Overview />;
  return (
    <Page title="Page not found">
      <Empty title="There is no page at this address">
        <a href="#/">Go to the overview</a>
      </Empty>
    </Page>
  );
}

function Main({ path }: { path: string }) {
  const element = useRef<HTMLElement>(null);
  const offline = useStore(failing) > 0;
  useLayoutEffect(() => {
    scrollTo(0, 0);
    element.current?.focus({ preventScroll: true });
  }, []);
  return (
    <main ref={element} tabIndex={-1}>
      {offline && (
        <div class="offline" role="alert">
          <Notice tone="warn">
            <strong>Reconnecting.</strong> The host or its store is unavailable, so this page may be out of date.
          </Notice>
        </div>
      )}
      <Content path={path} />
      <Overlays />
    </main>
  );
}

export function Shell({ caller }: { caller: Caller }) {
  const { path } = useStore(route);
  const may = permissions(caller);
  const sections = may.cluster
    ? (["overview", "egress", "plugins", "residency", "audit"] as const)
    : (["overview", "audit"] as const);
  const active = sections.find((name) => name === path.split("/")[0]) ?? "overview";
  const role = may.admin ? "Admin" : may.change ? "Deployer" : "Viewer (read-only)";
  return (
    <>
      <header class="top">
        <div>
          <a class="brand" href="#/">
            <img src="icon.svg" alt="" width="28" height="28" />
            Dodona
          </a>
          <nav aria-label="Main">
            {sections.map((name) => (
              <a
                key={name}
                href={name === "overview" ? "#/" : `#/${name}`}
                aria-current={name === active ? "page" : undefined}
              >
                <Icon name={name} />
                {capitalize(name)}
              </a>
            ))}
          </nav>
          <div class="account" title={caller.actor}>
            <b>{caller.actor?.replace(/^spiffe:.*\/|^apitoken:|\/\w+$/g, "")}</b>
            <span class="muted">{role}</span>
          </div>
          <button type="button" class="quiet" aria-label="Switch theme" title="Switch theme" onClick={toggleTheme}>
            <Icon name="theme" />
          </button>
          {token.value && (
            <button type="button" class="quiet" aria-label="Sign out" title="Sign out" onClick={signOut}>
              <Icon name="exit" />
            </button>
          )}
        </div>
      </header>
      <Main key={path} path={path} />
    </>
  );
}
