//go:build linux

package rehearsals

import "testing"

// pagesServer serves a directory, and responds 401 for a page that has a .private file.
const pagesServer = `import http.server, os, sys

class Handler(http.server.SimpleHTTPRequestHandler):
    def do_GET(self) -> None:
        if os.path.exists(self.translate_path(self.path) + ".private"):
            self.send_error(401)
        else:
            super().do_GET()

os.chdir(sys.argv[1])
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Handler).serve_forever()
`

func TestGuideDeclaresIntendedChanges(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartMTLSHost("web")
	s.Write("server.py", pagesServer)
	s.Sh(`mkdir -p v1/blog; for page in index.html offers blog/first account cart; do echo page >v1/$page; done
		cp -r v1 v2; rm -r v2/offers v2/blog; touch v2/account.private; cp -r v2 v3; cp -r v2 v4; cp -r v2 v5; rm v5/cart`)
	run := func(variant string) {
		s.Background(variant, "dona run web --identity id-web --variant %[1]s --health / --drain-timeout 1s -- python3 server.py %[1]s", variant).WaitForOutput("endpoint registered")
	}
	run("v1")
	s.Sh("dona rollout watch web --variant v1")
	s.Write("settings.yaml", `{service: web, rollout: {auto: true, no_traffic: true, step: 1s, steps: [{percent: 100, approve: true}],
  rehearse: true, rehearse_paths: [/offers, /blog/first, /account, /cart]}}`)
	s.Sh("dona apply -f settings.yaml")

	s.Write("dona.yaml", s.CodeBlock("docs/releases/failures.md", "yaml"))
	for _, variant := range []string{"v2", "v3", "v4"} {
		s.Sh("dona apply -f dona.yaml")
		run(variant)
		s.MustPrint(8, "awaits approval", "dona rollout watch web --exit-on-approval --variant "+variant)
	}
	s.MustPrint(0, "accepted denied:/account", "dona rollout status web")
	s.Sh("dona rollout approve web; dona rollout watch web --variant v4")
	s.MustPrint(0, "obsolete entries", "dona apply -f dona.yaml")

	run("v5")
	s.MustPrint(1, `    - "not-found:GET /cart"`, "dona rollout watch web --variant v5")
	s.Sh(`dona rollout report web >report; { echo 'service: web'; grep -A2 '^rollout:' report; } | dona apply -f -`)
	s.MustPrint(0, "the quarantine is lifted", "grep -e --difference report | sh")
}
