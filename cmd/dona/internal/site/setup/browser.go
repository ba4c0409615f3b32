package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser/chromium"
	"github.com/dodona-project/dodona/internal/spec/explore"
)

// browserUnit starts a browser for each rehearsal. It costs nothing in between, so it stays enabled
// once a site has used it.
const browserUnit = "dona-browser.socket"

const (
	browserTimeout = 2 * time.Minute
	ubuntuAdvice   = "on Ubuntu, install Google Chrome's deb from https://www.google.com/chrome, because Chromium there is a snap, which the unit cannot run"
)

func (p *Plan) planBrowser() error {
	if p.Settings.Explore != explore.Browser {
		return nil
	}
	isInstalled := func(name string) bool {
		return p.machine.exists("/usr/bin/"+name) || p.machine.exists("/usr/local/bin/"+name)
	}
	if !slices.ContainsFunc(browser.Programs(), isInstalled) {
		return errors.New("--browser requires Chromium or Chrome; on Debian, run apt-get install chromium-headless-shell, or specify --browser=false; " + ubuntuAdvice)
	}
	p.planStart(browserUnit)
	if p.request.Explore == explore.Browser {
		p.add("start the browser once", p.checkBrowser)
	}
	return nil
}

func (p *Plan) checkBrowser(ctx context.Context) error {
	if err := p.machine.tryBrowser(ctx); err != nil {
		return fmt.Errorf("%w; see journalctl -u 'dona-browser@*'; on Debian, install chromium-headless-shell; %s", err, ubuntuAdvice)
	}
	return nil
}

// tryBrowser starts the browser in its unit, as a rehearsal does.
func tryBrowser(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, browserTimeout)
	defer cancel()
	b, err := chromium.Connect(ctx, browser.ServicePath)
	if err != nil {
		return err
	}
	b.Close()
	return nil
}
