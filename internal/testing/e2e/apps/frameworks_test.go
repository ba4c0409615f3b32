//go:build linux

package apps

import "net/http"

// These releases are two builds of a small site with one version of its framework.
const (
	nextPackages   = "npm next@16.5.3 react@19.3.1 react-dom@19.3.1"
	sveltePackages = "npm @sveltejs/kit@2.70.4 @sveltejs/adapter-node@5.5.8 @sveltejs/vite-plugin-svelte@6.2.3 svelte@5.63.1 vite@6.4.6"

	// Both sites add the footer in the browser.
	interactive = "body:has(main) footer"
)

var (
	readShop = all(read("/", "<main>"), read("/products", "<main>"), read("/pricing", "<main>"))

	// The user with Chromium also prefetches the linked pages.
	shoppers = &usage{users: append(times(5, readShop), open("/", interactive)), pace: humanPace}
)

var nextjs = application{
	name: "nextjs",
	old:  nextPackages,
	new:  nextPackages,
	// With a fixed key, a server action has the same ID in all builds.
	env:    []string{"NEXT_TELEMETRY_DISABLED=1", "NEXT_SERVER_ACTIONS_ENCRYPTION_KEY=b25seS1mb3ItdGVzdHMtMQ=="},
	build:  `"$TESTDATA/build-once" .next NEXT_PUBLIC_VERSION=${VARIANT/control/v2} NEXT_PUBLIC_API=${API-$SITE} next build`,
	serve:  `exec next start --hostname 127.0.0.1 --port $PORT`,
	health: "/login",
	visit:  all(readShop, open("/products", interactive), read("/products", "Spelt")),
	mistakes: []change{
		{
			name: "action-throws",
			env:  "INBOX=missing/inbox.txt",
			usage: &usage{
				users:  append(times(2, submit("/contact", interactive)), times(4, readShop)...),
				pace:   humanPace,
				writes: true,
			},
		},
		{
			name:  "redirect-to-localhost",
			env:   "LOGIN_URL=http://localhost:3000/login",
			usage: &usage{users: times(6, all(readShop, read("/signin", "password"))), pace: humanPace},
		},
		{name: "login-required"},
		{name: "component-throws", found: byExploring},
		{name: "empty-public-variable", env: "API=", found: byExploring},
	},
	healthy: []change{
		{name: "home-redirects", found: byExploringOrUsage, usage: shoppers},
		{name: "moved-page", found: byExploringOrUsage, usage: shoppers},
	},
}

var sveltekit = application{
	name:  "sveltekit",
	old:   sveltePackages,
	new:   sveltePackages,
	build: `"$TESTDATA/build-once" build VITE_VERSION=${VARIANT/control/v2} VITE_SSR=$SSR vite build`,
	serve: `HOST=127.0.0.1 ORIGIN=$SITE exec node build`,
	visit: open("/products", "body:has(article) footer"),
	mistakes: []change{
		{name: "page-throws"},
		{name: "redirect-loop"},
		// Only the Link header and an inline import() name the scripts.
		{name: "no-assets", after: `rm -r build/client/_app`, found: byExploring},
	},
	healthy: []change{
		{name: "blocked-scraper", usage: withBots(1, "/products", http.StatusForbidden)},
		{name: "limited-scraper", usage: withBots(1, "/products", http.StatusTooManyRequests)},
		{name: "blocked-dot-files", usage: withBots(2, "/.env", http.StatusNotFound)},
		{name: "no-server-rendering", env: "SSR=off", found: byExploring},
	},
}

// withBots has six people, and some bots that the new version rejects with a status.
func withBots(count int, path string, status int) *usage {
	bot := all(times(10, scrape(path))...)
	return &usage{users: append(times(6, readShop), times(count, bot)...), pace: fastPace, rejection: status}
}
