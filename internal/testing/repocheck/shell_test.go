package repocheck

import (
	"bufio"
	"bytes"
	"regexp"
	"strings"
)

// shellLines returns the lines of a page's shell blocks, and indented lines that start with
// dona or dona-host. It joins continued lines.
func shellLines(text []byte) (lines []string) {
	ours := regexp.MustCompile(`^ {4,}(\$ )?(bin/)?dona(-host)? `)
	in, continued := false, false
	s := bufio.NewScanner(bytes.NewReader(text))
	for s.Scan() {
		line := strings.TrimSpace(s.Text())
		switch {
		case continued:
			lines[len(lines)-1] += " " + line
		case strings.HasPrefix(line, "```"):
			in = !in && (line == "```sh" || line == "```console" || line == "```bash")
			continue
		case in && line != "" && !strings.HasPrefix(line, "#"), ours.MatchString(s.Text()):
			lines = append(lines, strings.TrimPrefix(line, "$ "))
		default:
			continue
		}
		last := &lines[len(lines)-1]
		*last, continued = strings.CutSuffix(*last, "\\")
	}
	return lines
}

// shellWords splits a command line as a shell does, up to the first comment, pipe or
// redirection.
func shellWords(line string) (words []string) {
	var quote rune
	var b strings.Builder
	begun := false
	flush := func() {
		if begun {
			words = append(words, b.String())
		}
		b.Reset()
		begun = false
	}
	for _, r := range line {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			b.WriteRune(r)
		case r == '\'' || r == '"':
			quote, begun = r, true
		case r == ' ' || r == '\t':
			flush()
		case !begun && r == '#', r == '|', r == '>', r == '<', r == '&', r == ';':
			flush()
			return words
		default:
			b.WriteRune(r)
			begun = true
		}
	}
	flush()
	return words
}
