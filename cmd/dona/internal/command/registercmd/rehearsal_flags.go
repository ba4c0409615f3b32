package registercmd

import (
	"errors"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/explore"
	"github.com/dodona-project/dodona/internal/text/units"
)

func (o *options) addRehearsalFlags(flags *pflag.FlagSet) {
	e := &o.Endpoint
	flags.BoolVar(&e.Rehearse, "rehearse", false, "set rehearse in the service's rollout settings, so that Dodona compares versions with its own safe GET requests")
	flags.StringVar(&e.RehearseURL, "rehearse-url", "", "public `URL` of the site, for rehearsals before a proxy has seen a visitor")
	flags.StringVar(&e.Explore, "explore", "", "sitemap also rehearses the pages of the sitemap, links those that the site links to, browser also opens them in Chromium, and none adds no page; requires --rehearse")
	flags.Uint32Var(&e.ExplorePages, "explore-pages", 0, "the `number` of pages that links and sitemaps may add to a rehearsal (default: the last value, or 40); requires --rehearse")
	flags.Func("bake", "promote a quiet site after its rehearsal, and keep the replaced version as the standby until visitors have used the new one, for at most this `duration`; 0 turns it off; requires --rehearse", o.setBake)
}

func (o *options) setBake(value string) error {
	d, err := units.Duration(value)
	if err != nil && value != "0" {
		return errors.New("must be a duration, such as 24h")
	}
	if err := comparegate.CheckBake(d); err != nil {
		return err
	}
	o.Endpoint.BakeSeconds = new(uint32(d.Seconds()))
	return nil
}

// applyDefaults lets --rehearse=false also cancel the defaults of the flags that require it.
// An explicit --drain-timeout likewise cancels the default of --last-drain-timeout.
func (o *options) applyDefaults(flags *pflag.FlagSet, defaults string) error {
	e, own := &o.Endpoint, o.Endpoint
	ownDrain, ownLastDrain := flags.Changed("drain-timeout"), o.LastDrainTimeout
	if err := envflags.Apply(flags, defaults); err != nil {
		return cliapp.Configf("%s: %v", envflags.Run, err)
	}
	if ownDrain {
		o.LastDrainTimeout = ownLastDrain
	}
	if !e.Rehearse {
		e.RehearseURL, e.Explore = own.RehearseURL, own.Explore
		e.ExplorePages, e.BakeSeconds = own.ExplorePages, own.BakeSeconds
	}
	return nil
}

func (o *options) checkRehearsal() error {
	e := o.Endpoint
	if err := safepath.CheckSite(e.RehearseURL); err != nil {
		return cliapp.Usagef("--rehearse-url %v", err)
	}
	if err := explore.CheckMode(e.Explore); err != nil {
		return cliapp.Usagef("--explore %v", err)
	}
	if err := explore.CheckPages(e.ExplorePages); err != nil {
		return cliapp.Usagef("--explore-pages %v", err)
	}
	switch {
	case e.Rehearse:
	case e.RehearseURL != "":
		return cliapp.Usagef("--rehearse-url requires --rehearse")
	case e.Explore != "":
		return cliapp.Usagef("--explore requires --rehearse")
	case e.ExplorePages > 0:
		return cliapp.Usagef("--explore-pages requires --rehearse")
	case e.BakeSeconds != nil && *e.BakeSeconds > 0:
		return cliapp.Usagef("--bake requires --rehearse")
	}
	return nil
}
