package envflags

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// maxValue stays below the 128 KiB that Linux allows for one variable.
const maxValue = 100 << 10

var (
	dotenvName    = regexp.MustCompile(`^[ \t]*(?:export[ \t]+)?([A-Za-z_]\w*)[ \t]*=`)
	dotenvQuoted  = regexp.MustCompile(`^[ \t]*(?:"((?:[^"\\]|\\(?s:.))*)"|'((?:[^']|'\\'')*)')[ \t]*(?:#.*)?(?:\n|\z)`)
	dotenvEscaped = regexp.MustCompile(`^[ \t]*'((?:[^']|\\')*)'[ \t]*(?:#.*)?(?:\n|\z)`)
	dotenvComment = regexp.MustCompile(`[ \t]#.*`)
	dotenvEscapes = strings.NewReplacer("\\\n", "", `\\`, `\`, `\"`, `"`, `\$`, `$`, "\\`", "`", `\n`, "\n", `\r`, "\r", `\t`, "\t")
)

// ParseDotenv reads variables as people write them for Compose or a shell, but expands none. Unlike
// systemd, it rejects a line that it does not understand. Errors quote nothing from the file.
func ParseDotenv(text string) (map[string]string, error) {
	text = strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(text)
	variables := map[string]string{}
	for rest := text; rest != ""; {
		line, next, _ := strings.Cut(rest, "\n")
		if line = strings.TrimSpace(line); line == "" || strings.ContainsAny(line[:1], "#;") {
			rest = next
			continue
		}
		name, value, next, err := cutAssignment(rest)
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", 1+strings.Count(text[:len(text)-len(rest)], "\n"), err)
		}
		variables[name] = value
		rest = next
	}
	return variables, nil
}

func cutAssignment(text string) (name, value, rest string, err error) {
	start := dotenvName.FindStringSubmatch(text)
	if start == nil {
		return "", "", "", errors.New("expected NAME=VALUE, with only letters, digits and _ in NAME; put quotes around a value of several lines")
	}
	value, rest, err = cutValue(text[len(start[0]):])
	switch {
	case len(value) > maxValue:
		err = fmt.Errorf("the value exceeds the limit of %d KiB", maxValue>>10)
	case !utf8.ValidString(value), strings.ContainsRune(value, 0):
		err = errors.New("the value is not UTF-8 text")
	}
	return start[1], value, rest, err
}

func cutValue(text string) (value, rest string, err error) {
	if quoted := dotenvQuoted.FindStringSubmatch(text); quoted != nil {
		value = dotenvEscapes.Replace(quoted[1]) + strings.ReplaceAll(quoted[2], `'\''`, "'") // one of them is empty
		return value, text[len(quoted[0]):], nil
	}
	if quoted := dotenvEscaped.FindStringSubmatch(text); quoted != nil { // only Compose allows \' there
		return strings.ReplaceAll(quoted[1], `\'`, "'"), text[len(quoted[0]):], nil
	}
	line, rest, _ := strings.Cut(text, "\n")
	value = strings.TrimSpace(dotenvComment.ReplaceAllString(line, ""))
	switch first, _ := utf8.DecodeRuneInString(value); first {
	case '"', '\'':
		return "", "", errors.New("a quote is not closed, or text follows it")
	case '“', '‘':
		return "", "", errors.New("the value starts with a typographic quote; use plain quotes")
	}
	return value, rest, nil
}
