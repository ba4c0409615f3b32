package demo

import (
	"context"
	_ "embed"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

const receipts = "receipts"

//go:embed receipts.py
var receiptsSource string

// A pythonService is the part of the tour that runs an unmodified program behind dona run.
type pythonService struct {
	*tour
	interpreter string
}

// play starts the service in both regions, and calls it from both.
func (p pythonService) play(ctx context.Context) error {
	// A version manager's python3 may require the user's HOME, which the tour's children lack.
	path, err := exec.CommandContext(ctx, "python3", "-c", "import sys; print(sys.executable)").Output()
	if err != nil {
		p.story.tell("skipped the service in Python, because python3 does not run: %v", err)
		return nil
	}
	p.interpreter = strings.TrimSpace(string(path))
	if err := os.WriteFile(p.path("receipts.py"), []byte(receiptsSource), 0o600); err != nil {
		return err
	}
	if err := p.enroll(ctx, receipts, "--service "+receipts); err != nil {
		return err
	}
	p.story.tell("%s is written in Python, with no SDK and no TLS code; it also runs in both regions:", receipts)
	p.story.tell("$ dona run %s --variant %s --region REGION --mtls -- python3 receipts.py", receipts, original)
	var address string
	for _, region := range regions {
		if address, err = p.start(region); err != nil {
			return err
		}
	}
	if err := p.awaitEndpoints(ctx, receipts, original, len(regions)); err != nil {
		return err
	}
	return p.call(ctx, address)
}

// start runs an instance, and returns the address on which dona run accepts mTLS for it.
func (p pythonService) start(region string) (address string, err error) {
	free, err := loopback.Free()
	if err != nil {
		return "", err
	}
	_, port, _ := strings.Cut(free, ":")
	address = net.JoinHostPort(p.ips[region], port)
	child, err := p.startDona(receipts+"-"+region, "run", receipts, "--variant", original, "--region", region,
		"--mtls", "--address", address, "--identity", p.path("id-"+receipts), "--drain-timeout", "1s",
		"--", p.interpreter, p.path("receipts.py"), p.callLog(region))
	if err != nil {
		return "", err
	}
	p.sidecars = append(p.sidecars, child)
	return address, nil
}

func (p pythonService) callLog(region string) string {
	return p.path(receipts + "-" + region + ".calls")
}

// call also sends a plaintext request to one instance's address.
func (p pythonService) call(ctx context.Context, address string) error {
	ctx, cancel := context.WithTimeout(ctx, longestWait)
	defer cancel()
	var b batch
	for _, region := range regions {
		for range users {
			b.note(sendOrder(ctx, p.edges[region].transport, receipts, region))
		}
	}
	plaintext, _, err := postOrder(ctx, &http.Transport{DisableKeepAlives: true}, "http://"+address, usRegion)
	if err != nil {
		return fmt.Errorf("call %s directly: %w", receipts, err)
	}
	logs := map[string]string{}
	for _, region := range regions {
		text, err := os.ReadFile(p.callLog(region))
		if err != nil {
			return fmt.Errorf("%s in %s has logged no call: %w", receipts, region, err)
		}
		logs[region] = string(text)
		p.sidecarCalls += strings.Count(logs[region], "\n")
	}
	p.story.check(pythonServed(b, logs, plaintext))
	return nil
}

// pythonServed takes the log of each region's instance, which has a call's origin and caller on each line.
func pythonServed(b batch, logs map[string]string, plaintext int) Claim {
	logged, right := 0, 0
	for region, log := range logs {
		logged += strings.Count(log, "\n")
		right += strings.Count(log, region+" "+edge+"\n")
	}
	ok := logged == b.sent && right == b.sent && plaintext == http.StatusForbidden
	return b.claim(ok, "Python logged %d calls, %d from its own region with the caller's identity; plaintext gets %d", logged, right, plaintext)
}
