//go:build unix

package proxy_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// controlPage opens each URL in a frame. If the URL is already open, that page imports a module
// before and after. Each visitor has its own host name, and therefore its own cookies.
const controlPage = `<!doctype html><body hidden><script type="module">
const reply = (frame) => new Promise((resolve) => addEventListener("message", function listen(e) {
  if (e.source === frame.contentWindow) { removeEventListener("message", listen); resolve(e.data); }
}));
const lazily = (frame) => { frame.contentWindow.postMessage("import", "*"); return reply(frame); };
const open = {};
let results = [];
for (;;) {
  const urls = await (await fetch("/next", { method: "POST", body: JSON.stringify(results) })).json();
  results = [];
  await Promise.all(urls.map(async (src) => {
    const old = open[src], frame = Object.assign(document.createElement("iframe"), { src });
    if (old) results.push(await lazily(old));
    results.push(await reply(open[src] = document.body.appendChild(frame)));
    if (old) {
      results.push(await lazily(old));
      [old, frame].forEach((f) => f.remove());
    }
  }));
}
</script>`

const sitePage = `<!doctype html><script>
let lost = 0, chunks = 0;
onload = () => parent.postMessage({ Page: "VARIANT", Lost: lost }, "*");
onmessage = () => import("/VARIANT-chunk" + ++chunks + ".js").then(() => 0, () => 1).then((Lost) => parent.postMessage({ Lost }, "*"));
</script><link rel="stylesheet" href="/VARIANT.css" onerror="lost++"><script src="/VARIANT.js" onerror="lost++"></script>`

type browser struct {
	t       *testing.T
	urls    chan []string
	results chan []byte
}

func startBrowser(t *testing.T) *browser {
	b := &browser{t: t, urls: make(chan []string), results: make(chan []byte, 1)}
	_, port, _ := net.SplitHostPort(backend(t, nil, func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			fmt.Fprint(w, controlPage)
			return
		}
		body, _ := io.ReadAll(r.Body)
		b.results <- body
		select {
		case urls := <-b.urls:
			_ = json.NewEncoder(w).Encode(urls)
		case <-r.Context().Done():
		}
	}))
	home, err := os.MkdirTemp("", "chromium") // t.TempDir fails if a dying child process writes to it
	systest.Must(t, err)
	cmd := exec.Command(systest.Tool(t, "chromium"), "--headless", "--no-sandbox", "--disable-gpu", "--no-first-run", "--no-proxy-server",
		"--disable-background-networking", "--disable-component-update", "--disable-extensions", "--disable-breakpad", "--disable-dev-shm-usage",
		"--disable-site-isolation-trials", "--disable-features=HttpsUpgrades,HttpsFirstBalancedModeAutoEnable,OptimizationHints,MediaRouter",
		"--host-resolver-rules=MAP *site.test 127.0.0.1, MAP * ~NOTFOUND", "--unsafely-treat-insecure-origin-as-secure=*.secure.site.test",
		"--single-process", "--incognito", "--remote-debugging-pipe", "--user-data-dir="+home, "http://site.test:"+port)
	// Chromium runs until its debugging pipe closes.
	commands, keepOpen, err := os.Pipe()
	systest.Must(t, err)
	replies, err := os.OpenFile(os.DevNull, os.O_WRONLY, 0)
	systest.Must(t, err)
	cmd.ExtraFiles = []*os.File{commands, replies}
	cmd.Env = []string{"HOME=" + home, "TMPDIR=" + home, "PATH=" + os.Getenv("PATH")}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	systest.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
		_ = cmd.Wait()
		_, _, _, _ = commands.Close(), keepOpen.Close(), replies.Close(), os.RemoveAll(home)
	})
	b.await()
	return b
}

// await returns the pages that a round loaded, by variant, and the number of lost assets.
func (b *browser) await() (pages map[string]int, lost int) {
	var results []struct {
		Page string
		Lost int
	}
	select {
	case body := <-b.results:
		systest.Must(b.t, json.Unmarshal(body, &results))
	case <-time.After(6 * systest.Patience):
		b.t.Fatal("the browser did not respond")
	}
	pages = map[string]int{}
	for _, r := range results {
		if lost += r.Lost; r.Page != "" {
			pages[r.Page]++
		}
	}
	return pages, lost
}

// In each stage, new visitors arrive and those of the previous stage open a second tab. Their
// first tabs stay open and load more assets.
func TestStickyInChromium(t *testing.T) {
	long(t)
	systest.Tool(t, "chromium")
	var withMetadata, without atomic.Int64
	s := newSite(t, func(variant string) http.HandlerFunc {
		return func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("Cache-Control", "no-store")
			switch {
			case r.URL.Path == "/":
				fmt.Fprint(w, strings.ReplaceAll(sitePage, "VARIANT", variant))
			case !strings.HasPrefix(r.URL.Path, "/"+variant):
				w.WriteHeader(http.StatusNotFound)
			case strings.HasSuffix(r.URL.Path, ".css"):
				w.Header().Set("Content-Type", "text/css")
				fmt.Fprint(w, "p {}")
			case r.Header.Get("Sec-Fetch-Mode") != "":
				withMetadata.Add(1)
				w.Header().Set("Content-Type", "text/javascript")
				fmt.Fprint(w, "0")
			default:
				without.Add(1)
				w.Header().Set("Content-Type", "text/javascript")
				fmt.Fprint(w, "0")
			}
		}
	})
	visitors := 8
	if systest.Repeat {
		visitors = 40 // 200 first visits and 200 returning ones, for about a minute of CPU time
	}
	runs := []struct {
		name     string
		proxy    *process
		visitors int // per stage
		lost     int
	}{
		{name: "sticky", proxy: s.addProxy("--service", "web", "--sticky"), visitors: visitors},
		{name: "off", proxy: s.addProxy("--service", "web", "--sticky=false"), visitors: 4},
		{name: "default", proxy: s.addProxy("--service", "web"), visitors: 4},
	}
	b := startBrowser(t)
	const promote = "rollout promote web"
	for stage, command := range []string{
		"rollout weights web v1=100", "rollout start web --stable v1 --canary v2 --steps 5,25,50,100 --step 1h --reshuffle", promote, promote, promote, promote,
	} {
		s.change(command)
		for i := range runs {
			run := &runs[i]
			_, port, _ := net.SplitHostPort(run.proxy.Listen)
			var urls []string
			for n := max(stage-1, 0) * run.visitors; n < min(stage+1, 5)*run.visitors; n++ {
				urls = append(urls, fmt.Sprintf("http://%s%d.%s.site.test:%s/", run.name, n, []string{"secure", "plain"}[n%2], port))
			}
			b.urls <- urls
			pages, lost := b.await()
			t.Logf("%s, stage %d: pages %v, %d assets lost", run.name, stage, pages, lost)
			run.lost += lost
			equal(t, "pages", pages["v1"]+pages["v2"], len(urls))
			if stage >= 4 {
				equal(t, "pages of v1 at 100%", pages["v1"], 0)
			}
		}
	}
	equal(t, "promoted", strings.Contains(string(s.dona("rollout", "status", "web")), "PROMOTED"), true)
	equal(t, "assets lost with --sticky", runs[0].lost, 0)
	equal(t, "assets are lost with --sticky=false", runs[1].lost > 0, true)
	equal(t, "assets lost by default", runs[2].lost, 0)
	equal(t, "requests with and without Sec-Fetch-Mode", withMetadata.Load() > 0 && without.Load() > 0, true)
}
