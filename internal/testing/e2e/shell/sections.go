//go:build linux

package shell

import "regexp"

// ChecksPage is the page of the manual whose examples several packages run.
const ChecksPage = "docs/releases/checks.md"

// BlocksUnder returns the code blocks of one language in a section of a page.
func (s *Sandbox) BlocksUnder(page, heading, language string) []string {
	var blocks []string
	for _, match := range regexp.MustCompile("(?ms)^```"+language+"\n(.*?)^```").FindAllStringSubmatch(s.Section(page, heading), -1) {
		blocks = append(blocks, match[1])
	}
	if len(blocks) == 0 {
		s.Fatalf("%s has no %s under %q", page, language, heading)
	}
	return blocks
}

// RunSection runs the shell blocks of a page, or of one section.
func (s *Sandbox) RunSection(page, section string) {
	text := s.Section(page, section)
	s.RunBlocks(page, text)
}
