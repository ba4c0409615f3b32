package setup

import (
	"fmt"
	"slices"
	"strings"
)

func (p *Plan) noticef(format string, args ...any) {
	p.Notices = append(p.Notices, fmt.Sprintf(format, args...))
}

// noticeDroppedValues covers the repeatable flags other than --persist.
func (p *Plan) noticeDroppedValues() {
	old, site := p.saved.find(p.Settings.Service), p.Settings
	p.noticeDropped("--domain", p.request.Domains != nil, old.Domains, site.Domains)
	p.noticeDropped("--worker", p.request.SetsWorkers, old.workerNames(), site.workerNames())
	p.noticeDropped("--trusted-proxy", p.request.TrustedProxies != nil, p.saved.First.TrustedProxies, p.next.First.TrustedProxies)
}

func (p *Plan) noticeDropped(flag string, isSet bool, before, after []string) {
	dropped := slices.DeleteFunc(slices.Clone(before), func(value string) bool { return slices.Contains(after, value) })
	if isSet && len(dropped) > 0 {
		p.noticef("%s replaces the whole list, so this removes %s", flag, strings.Join(dropped, " and "))
	}
}

func (a Application) workerNames() (names []string) {
	for _, w := range a.Workers {
		names = append(names, w.Name)
	}
	return names
}
