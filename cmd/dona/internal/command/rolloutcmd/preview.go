package rolloutcmd

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/protocol/preview"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type previewOptions struct {
	site, variant, print         string
	skipCheck, allowOlderCallers bool
}

type previewResult struct {
	Service   string `json:"service"`
	Variant   string `json:"variant"`
	RolloutID string `json:"rollout_id"`
	Link      string `json:"link"`
	ExitLink  string `json:"exit_link"`
	Header    string `json:"header"`
	Cookie    string `json:"cookie"`
	Token     string `json:"token"`
}

// field returns the value that --print selects.
func (r previewResult) field(name string) (value string, found bool) {
	value, found = map[string]string{"link": r.Link, "header": r.Header, "cookie": r.Cookie, "token": r.Token}[name]
	return value, found
}

func previewCommand(a *cliapp.App) *cobra.Command {
	var o previewOptions
	cmd := &cobra.Command{
		Use:   "preview SERVICE",
		Short: "Print a link and a header that reach only the canary",
		Example: `  dona rollout preview web --url https://example.com
  dona rollout preview web --url https://example.com --variant v2 --print token`,
		Long: `Print a link for people and a header for tests. Both reach only the canary of the
running rollout through the site's own address, even at 0%. Such requests do not count
for the verdict. When the rollout ends, they get an error and never another version.

The command first checks that the proxies at that address accept the token.
Anyone who has the token can use the canary, so treat it as a secret.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.validate(cmd); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error { return o.run(a, c, args[0]) })
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&o.site, "url", "", "the site's public `URL` (default: the --rehearse-url of dona run)")
	flags.StringVar(&o.variant, "variant", "", "fail unless this variant is the canary")
	flags.StringVar(&o.print, "print", "", "print only one `FIELD`: link, header, cookie or token")
	flags.BoolVar(&o.skipCheck, "skip-check", false, "send no request to the site")
	flags.BoolVar(&o.allowOlderCallers, "allow-older-callers", false, "continue although callers without preview support use the service")
	return cmd
}

func (o *previewOptions) validate(cmd *cobra.Command) error {
	if _, found := (previewResult{}).field(o.print); !found && cmd.Flags().Changed("print") {
		return cliapp.Usagef("--print must be link, header, cookie or token, got %q", o.print)
	}
	if cmd.Flags().Changed("url") && !isSiteURL(o.site) {
		return cliapp.Usagef("--url must be an address such as https://example.com, without a user, query or fragment")
	}
	return checkNames(cmd, "variant")
}

func isSiteURL(text string) bool {
	u, err := url.Parse(text)
	if err != nil || strings.ContainsAny(text, "?#") {
		return false
	}
	isHTTP := u.Scheme == "http" || u.Scheme == "https"
	return isHTTP && u.Hostname() != "" && u.User == nil
}

func (o *previewOptions) run(a *cliapp.App, c *cliapp.Conn, service string) error {
	request := &donav1.CreatePreviewRequest{Service: service, Variant: o.variant}
	p, err := cliapp.Call(c, "preview "+service, donav1.NewPreviewsClient(c.GRPC).CreatePreview, request)
	if err != nil {
		return err
	}
	if p.OlderCallers > 0 && !o.allowOlderCallers {
		return cliapp.Failf("FAILED_PRECONDITION", "%s has callers without preview support (%d), which could send a test to stable; "+
			"pass --allow-older-callers if none of these callers serves the site", service, p.OlderCallers)
	}
	site := cmp.Or(strings.TrimRight(o.site, "/"), p.Site)
	if site == "" {
		return cliapp.Usagef("the address of %s is unknown; pass it as in --url https://example.com", service)
	}
	if !o.skipCheck {
		if err := checkPreview(c.Ctx, site+preview.Path, p.Token, c.Timeout); err != nil {
			return cliapp.Failf("FAILED_PRECONDITION", "cannot preview %s at %s: %s", p.Variant, site, render.Clean(err.Error()))
		}
	}
	result := previewResult{
		Service: service, Variant: p.Variant, RolloutID: p.RolloutId, Token: p.Token,
		Link:     site + preview.Path + "#" + p.Token,
		ExitLink: site + "/?" + preview.ExitQuery,
		Header:   preview.Header + ": " + p.Token,
		Cookie:   preview.CookieName(service) + "=" + p.Token,
	}
	if value, found := result.field(o.print); found {
		return a.PrintResult(result, value)
	}
	return a.PrintResult(result,
		fmt.Sprintf("%s: preview of %s, valid until its rollout ends", service, p.Variant),
		"  in a browser  "+result.Link,
		"  to leave it   "+result.ExitLink,
		"  in tests      "+result.Header)
}
