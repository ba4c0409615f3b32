//go:build linux

package canary

import (
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// Both applications behave as their version's name says. A bad version appends the path of each
// request to the file named lost before it fails that request.
const (
	releasedPython = `import os, time
version = os.environ["VERSION"]
if "crash" in version:
    raise RuntimeError("cannot start")

def app(environ, start_response):
    bad = environ["PATH_INFO"] != "/up" and ("hang" in version or "errors" in version)
    if bad:
        with open("lost", "a") as lost:
            lost.write(environ["PATH_INFO"] + "\n")
        time.sleep(3600 * ("hang" in version))
    start_response("500 Internal Server Error" if bad else "200 OK", [])
    return [version.encode()]
`
	releasedNode = `const version = process.env.VERSION;
if (version.includes("crash")) throw new Error("cannot start");

require("http").createServer((request, response) => {
  if (request.url !== "/up" && /hang|errors/.test(version)) {
    require("fs").appendFileSync("lost", request.url + "\n");
    if (version.includes("hang")) return;
    response.statusCode = 500;
  }
  response.end(version);
}).listen(process.env.PORT, "127.0.0.1");
`
	releaseTemplate = "service: %s\nrollout: {auto: true, gate: sequential, steps: [%s, 100], step: 1s, max_error: 25%%, standby: 2s, hang_after: 5s}\n"
)

// releasedApps maps each service to its command.
var releasedApps = map[string]string{
	"python": "gunicorn --threads 500 --bind 127.0.0.1:{port} app:app",
	"node":   "node app.js",
}

// version is one variant of both services.
type version struct {
	name               string
	instances, watches []*shell.Process
}

// pipeline releases both services together, as a CI job with a deployer token would.
type pipeline struct {
	*sandbox
	deployer string            // environment of the job's commands
	proxies  map[string]string // by service
}

func (p *pipeline) applyTemplate(service, firstStep string) {
	p.Helper()
	p.Settle("dona apply -f " + p.Write(service+".yaml", fmt.Sprintf(releaseTemplate, service, firstStep)))
}

func (p *pipeline) run(name string, instances int) *version {
	v, drainTimeout := &version{name: name}, systest.Patience
	if strings.Contains(name, "hang") { // its calls never finish
		drainTimeout = 5 * time.Second
	}
	for service, command := range releasedApps {
		for range instances {
			v.instances = append(v.instances, p.Background(service+"-"+name,
				"env VERSION=%s dona run %s --variant %[1]s --identity id-%[2]s --health /up --drain-timeout %s --stop-timeout 2s -- %s", name, service, drainTimeout, command))
		}
	}
	return v
}

func (p *pipeline) release(name string) *version {
	v := p.run(name, 3)
	for service := range releasedApps {
		v.watches = append(v.watches, p.Background("watch-"+service+"-"+name, "env %s dona rollout watch %s --variant %s --max-wait 3m", p.deployer, service, name))
	}
	return v
}

// expect waits until each process has exited with one of the codes and has printed text.
func (p *pipeline) expect(processes []*shell.Process, text string, codes ...int) {
	p.Helper()
	for _, process := range processes {
		systest.Until(p, process.Name+" to exit", func() bool { return process.PID() == 0 })
		if code, output := process.Wait(), process.Output(); !slices.Contains(codes, code) || !strings.Contains(output, text) {
			p.Fatalf("%s exited with %d, want %v and %q:\n%s", process.Name, code, codes, text, output)
		} else if strings.Contains(process.Name, "watch") {
			p.Log(output)
		}
	}
}

func (p *pipeline) expectServing(v *version) {
	p.Helper()
	for service, proxy := range p.proxies {
		for range 10 {
			if status, body := systest.Get("http://" + proxy); status != http.StatusOK || body != v.name {
				p.Fatalf("%s returned %d %s, want %s", service, status, body, v.name)
			}
		}
	}
}

func (p *pipeline) expectPromoted(v, previous *version) *version {
	p.Helper()
	p.expect(v.watches, "PROMOTED", 0)
	p.expect(previous.instances, "is retired", 0)
	p.expectServing(v)
	return v
}

// expectRolledBack also accepts the exit codes of an application that crashes by itself.
func (p *pipeline) expectRolledBack(v, stable *version, reason string, crashCodes ...int) {
	p.Helper()
	p.expect(v.watches, reason, 1)
	p.expect(v.instances, "", append(crashCodes, 6)...)
	p.expectServing(stable)
}

// sendTraffic sends 40 requests per second to each service. stop returns the number of requests
// and the failures by path.
func (p *pipeline) sendTraffic() (stop func() (int, map[string]string)) {
	var mu sync.Mutex
	var requests sync.WaitGroup
	sent, failures, done := 0, map[string]string{}, make(chan struct{})
	client := &http.Client{Transport: new(http.Transport), Timeout: systest.Patience}
	get := func(proxy, path string) {
		resp, err := client.Get("http://" + proxy + path)
		if err == nil {
			defer resp.Body.Close()
			var body []byte
			if body, err = io.ReadAll(resp.Body); resp.StatusCode != http.StatusOK {
				err = fmt.Errorf("%s: %s", resp.Status, body)
			}
		}
		if err != nil {
			mu.Lock()
			defer mu.Unlock()
			failures[path] = fmt.Sprint(time.Now().Format(time.StampMilli), " ", err)
		}
	}
	requests.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-p.Context().Done():
				return
			case <-time.After(25 * time.Millisecond):
			}
			for service, proxy := range p.proxies {
				sent++
				path := fmt.Sprintf("/%s/%d", service, sent)
				requests.Go(func() { get(proxy, path) })
			}
		}
	})
	return func() (int, map[string]string) {
		close(done)
		requests.Wait()
		return sent, failures
	}
}

func TestTenReleasesNeedOnlyRunAndWatch(t *testing.T) {
	s := newSandbox(t, "gunicorn", "node")
	a, b := s.StartTwoHosts()
	s.Export("DONA_HOST=" + a.GRPC + "," + b.GRPC)
	s.Write("app.py", releasedPython)
	s.Write("app.js", releasedNode)
	p := &pipeline{sandbox: s, proxies: map[string]string{}}
	p.deployer = fmt.Sprintf("DONA_HOST=%s,%s DONA_CA_FILE=$DONA_IDENTITY/bundle.pem DONA_API_TOKEN=%s", a.HTTP, b.HTTP,
		strings.TrimSpace(s.Sh("dona token create ci --role deployer --service python --service node 2>/dev/null")))
	s.Enroll("edge")
	for service := range releasedApps {
		s.Enroll(service)
	}

	v1 := p.release("v1")
	p.expect(v1.watches, "v1 SERVING", 0)
	for service := range releasedApps {
		p.applyTemplate(service, "50")
		proxy := s.Address()
		p.proxies[service] = proxy
		s.Background("proxy", "dona proxy --identity id-edge --service %s --listen %s", service, proxy)
		systest.Until(s, "the proxy", func() bool { status, _ := systest.Get("http://" + proxy); return status == http.StatusOK })
	}
	stopTraffic := p.sendTraffic()

	v2 := p.expectPromoted(p.release("v2"), v1)
	p.expectRolledBack(p.release("v3-crash"), v2, "exit status", 1, 3)

	v4 := p.release("v4")
	v4.watches[0].WaitForOutput("PROGRESSING")
	a.StopWith(syscall.SIGTERM)
	a.Serve()
	p.expectPromoted(v4, v2)

	p.expectRolledBack(p.release("v5-errors"), v4, "ROLLED_BACK")
	p.expect(p.run("v1", 1).instances, "is retired; to release it again", 0)
	p.expect(p.run("v5-errors", 1).instances, "was rolled back; to release it again", 6)
	p.expectServing(v4)

	for service := range releasedApps {
		p.applyTemplate(service, "{percent: 50, approve: true}") // holds v6 until v7 supersedes it
	}
	v6 := p.release("v6")
	for _, watch := range v6.watches {
		watch.WaitForOutput("-> v6")
	}
	for service := range releasedApps {
		p.applyTemplate(service, "50")
	}
	v7 := p.release("v7")
	p.expect(v6.watches, "v6 was superseded", 7)
	p.expect(v6.instances, "is retired", 0)
	p.expectPromoted(v7, v4)

	p.expectRolledBack(p.release("v8-hang"), v7, "ROLLED_BACK")
	v9 := p.expectPromoted(p.release("v9"), v7)
	for service := range releasedApps {
		s.Settle(fmt.Sprintf("echo '{service: %s, variant: v7}' | env %s dona apply --retry -f -", service, p.deployer))
	}
	v7 = p.expectPromoted(p.release("v7"), v9)
	last := p.expectPromoted(p.release("v10"), v7)

	sent, failures := stopTraffic()
	t.Logf("%d of %d requests failed", len(failures), sent)
	for path := range strings.FieldsSeq(s.Read("lost")) {
		delete(failures, path)
	}
	if len(failures) > 0 {
		t.Errorf("%d failed requests did not reach a bad version: %v", len(failures), failures)
	}
	for service := range releasedApps {
		var status string
		systest.Eventually(t, func() error { // an instance can exit before a slow host has removed it
			if status = s.Sh("dona status %s --json", service); strings.Count(status, `"address":`) != 3 {
				return fmt.Errorf("want three endpoints: %s", status)
			}
			return nil
		})
		if strings.Contains(status, `"warnings":`) {
			t.Errorf("want no warning: %s", status)
		}
	}
	for _, instance := range last.instances {
		instance.SignalGroup(syscall.SIGTERM)
	}
	p.expect(last.instances, "endpoint drained", 0, 137)
}
