// Runs in every document before its own scripts, and defines the functions that tab.go calls.
// biome-ignore-all lint/performance/useDomNodeTextContent: only innerText leaves out hidden text
(() => {
  const maxText = 200000;
  const maxItems = 500;
  const maxURL = 2048;
  const maxAlerts = 50;
  const maxErrors = 1000;
  const maxMessage = 2048;
  const controls = "a[href], button, input, select, textarea";
  const noFollow = 'meta[name="robots" i]:is([content*="nofollow" i], [content="none" i])';
  // A page may replace these.
  const { Promise: NativePromise, requestIdleCallback } = window;

  // The browser has no network, but the page gets its responses.
  Object.defineProperty(Navigator.prototype, "onLine", { get: () => true });
  if (window.ServiceWorkerContainer) {
    ServiceWorkerContainer.prototype.register = () => new NativePromise(() => {});
  }

  // A loop logs faster than the browser's main process can read. That process queues the messages
  // without a limit, and answers no command for any tab until it has read them. Only errors are used.
  const unusedOutput = [
    "assert clear count countReset debug dir dirxml group groupCollapsed groupEnd",
    "info log table time timeEnd timeLog trace warn",
  ];
  for (const name of unusedOutput.join(" ").split(" ")) {
    console[name] = () => {};
  }
  const logError = console.error;
  const shorten = (value) => (typeof value === "string" ? value.slice(0, maxMessage) : value);
  let errors = 0;
  console.error = (...values) => {
    errors++;
    if (errors <= maxErrors) {
      logError(...values.map(shorten));
    }
  };

  // Only the login may submit a form, and no script may click a link.
  let mayNavigate = false;
  window.navigation?.addEventListener("navigate", (event) => {
    if (event.sourceElement && !event.hashChange && !mayNavigate) {
      event.preventDefault();
    }
  });

  // The browser rejects a file for its type, its integrity attribute or its content.
  const rejected = [];
  document.addEventListener(
    "error",
    ({ target }) => {
      const url = target.currentSrc || target.src || target.href;
      if (typeof url === "string" && rejected.length < maxItems) {
        rejected.push(url.slice(0, maxURL));
      }
    },
    true,
  );

  let blockedCode = 0;
  document.addEventListener("securitypolicyviolation", (event) => {
    const isElement = event.blockedURI === "inline" && event.effectiveDirective.endsWith("-elem");
    if (isElement && event.disposition === "enforce") {
      blockedCode++;
    }
  });

  // roots lists a document, its open shadow roots and its frames of the same origin.
  function roots(root = document, found = []) {
    found.push(root);
    for (const element of root.querySelectorAll("*")) {
      const inner = element.shadowRoot ?? element.contentDocument;
      if (inner?.querySelectorAll) {
        roots(inner, found);
      }
    }
    return found;
  }

  const select = (all, selector) => all.flatMap((root) => [...root.querySelectorAll(selector)]);
  const isVisible = (element) => element.checkVisibility({ checkVisibilityCSS: true });

  function textOf(root) {
    const elements = root.body ? [root.body] : [...root.children];
    const isShown = (element) => isVisible(element) || getComputedStyle(element).display === "contents";
    return elements.filter(isShown).map((element) => element.innerText ?? "");
  }

  // showEverything renders what a visitor sees only after scrolling.
  function showEverything(all) {
    const isSkipped = (element) => getComputedStyle(element).contentVisibility === "auto";
    for (const element of select(all, "*").filter(isSkipped)) {
      element.style?.setProperty("content-visibility", "visible", "important");
    }
  }

  function mayBeFadingIn() {
    const willEnd = (animation) => Number.isFinite(animation.effect?.getComputedTiming().endTime);
    return document.getAnimations().some((animation) => animation.playState === "running" && willEnd(animation));
  }

  // hasTextInWindow is false for a page that starts with a video, for example, which is not loaded.
  function hasTextInWindow() {
    const texts = document.createTreeWalker(document, NodeFilter.SHOW_TEXT);
    const range = document.createRange();
    while (texts.nextNode()) {
      range.selectNode(texts.currentNode);
      const box = range.getBoundingClientRect();
      const isInWindow = box.bottom > 0 && box.top < innerHeight && box.right > 0;
      if (isInWindow && texts.currentNode.data.trim()) {
        return true;
      }
    }
    return false;
  }

  function ruleCount(sheet) {
    try {
      return sheet.cssRules.length;
    } catch {
      return 1; // the rules of another origin cannot be read
    }
  }

  // The href of a link in an SVG image is not a string.
  const targetOf = (a) => (typeof a.href === "string" ? a.href : (URL.parse?.(a.href.baseVal, a.baseURI)?.href ?? ""));

  function links(all) {
    const actions = '[rel~="nofollow" i], [download], [data-method], [data-turbo-method], [data-confirm]';
    const urls = select(all, `:is(a, area)[href]:not(${actions})`).map(targetOf);
    // Repetitions have their own limit, so that they displace no other link.
    const seen = new Set();
    const kept = [];
    for (const url of urls.filter((url) => url && url.length <= maxURL)) {
      const used = seen.has(url) ? kept.length - seen.size : seen.size;
      if (used < maxItems) {
        seen.add(url);
        kept.push(url);
      }
    }
    return kept;
  }

  // isPlain reports whether the body has the browser's own margin and font.
  function isPlain() {
    const style = getComputedStyle(document.body ?? document.documentElement);
    return style.marginLeft === "8px" && /^"?Times/.test(style.fontFamily);
  }

  // isCovered reports whether the window has several controls, and a click would reach none of them.
  // A dialog, such as a cookie banner, has a control of its own or some text.
  function isCovered() {
    let covered = 0;
    for (const control of select([document], controls).filter(isVisible)) {
      const box = control.getClientRects()[0];
      const top = box?.width > 4 && document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
      if (!top) {
        continue;
      }
      if (control.contains(top) || top.shadowRoot || top.matches("iframe")) {
        return false;
      }
      covered++;
    }
    const middle = document.elementFromPoint(innerWidth / 2, innerHeight / 2);
    return covered >= 3 && !middle?.matches("iframe") && (middle?.innerText ?? "").trim().length < 20;
  }

  const isText = (input) => ["text", "email", "tel"].includes(input.type);

  const namesUser = (input) => /user|login|account|e-?mail/i.test(`${input.name} ${input.id} ${input.autocomplete}`);

  // createsAccount recognizes an installer or a registration that asks for the password only once.
  function createsAccount(form, texts) {
    const button = form?.querySelector('button:not([type="button"]), input[type="submit"]');
    const label = `${button?.innerText} ${button?.value}`;
    return texts.length > 2 && /install|set ?up|register|sign ?up|create/i.test(label);
  }

  // loginFields returns the only password field of a form, and the field for the user's name.
  function loginFields(all = roots()) {
    const inputs = select(all, "input").filter(isVisible);
    const beside = (field) => inputs.filter((other) => other !== field && other.form === field.form);
    const isLogin = (field) => {
      const others = beside(field);
      return others.every((other) => other.type !== "password") && !createsAccount(field.form, others.filter(isText));
    };
    const password = inputs.find((field) => field.type === "password" && isLogin(field));
    if (!password) {
      return {};
    }
    const before = beside(password).filter((input) => isText(input) && inputs.indexOf(input) < inputs.indexOf(password));
    // Without a form element, an earlier field may belong to a newsletter.
    return { password, user: (password.form && before.findLast(namesUser)) || before.at(-1) };
  }

  // alerts leaves it to the caller to tell which of them are errors.
  function alerts(all) {
    const candidates = select(all, ':is([class*="error" i], [class*="danger" i]):not(html, body, pre *, code *)');
    const shown = candidates.filter((element) => isVisible(element) && element.innerText?.trim());
    return shown.slice(0, maxAlerts).map((element) => ({
      class: element.getAttribute("class").slice(0, maxURL),
      role: element.getAttribute("role")?.slice(0, maxURL) ?? "",
      text: element.innerText.slice(0, maxURL),
    }));
  }

  Object.defineProperty(window, "__dodona", {
    value: Object.freeze({
      idle: () =>
        new NativePromise((resolve) => {
          requestIdleCallback(() => resolve(document.readyState === "complete"), { timeout: 1000 });
        }),

      read() {
        const all = roots();
        showEverything(all);
        const sheets = all.flatMap((root) => [...root.styleSheets, ...root.adoptedStyleSheets]);
        const text = all.flatMap(textOf).join("\n").trim();
        return {
          url: location.href.slice(0, maxURL),
          text: text.slice(0, maxText),
          truncated: text.length > maxText,
          links: links(all),
          noFollow: Boolean(document.querySelector(noFollow)),
          controls: select(all, controls).filter(isVisible).length,
          textInWindow: hasTextInWindow() && !mayBeFadingIn(),
          password: Boolean(loginFields(all).password),
          passwords: select(all, 'input[type="password" i]').filter(isVisible).length,
          alerts: alerts(all),
          styleRules: sheets.reduce((sum, sheet) => sum + ruleCount(sheet), 0),
          emptySheets: sheets.filter((sheet) => sheet.href && ruleCount(sheet) === 0).map((sheet) => sheet.href),
          plain: isPlain(),
          covered: isCovered(),
          blockedCode,
          rejected,
        };
      },

      focus(name) {
        const field = loginFields()[name];
        field?.focus();
        field?.select();
        mayNavigate = true;
        return Boolean(field?.matches(":focus"));
      },
    }),
  });
})();
