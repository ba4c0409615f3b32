//go:build linux

package cli

// section returns the text under a second-level heading, or the whole page if heading is empty.
func (s *sandbox) section(page, heading string) string { return s.Section(page, heading) }

// runWalkthrough runs the shell blocks of a page, or of one section.
func (s *sandbox) runWalkthrough(page, section string) {
	text := s.section(page, section)
	s.runBlocks(page, text)
}
