package ship

import (
	"context"
	"fmt"
	"strconv"
	"strings"
)

// managerEnvironment returns the variables that systemd gives every unit.
func (s *Site) managerEnvironment(ctx context.Context) (map[string]string, error) {
	out, err := s.run(ctx, "systemctl", "show-environment")
	if err != nil {
		return nil, err
	}
	variables := parseEnviron(strings.Split(out, "\n"))
	for name, value := range variables {
		if variables[name], err = unquoteDollar(value); err != nil {
			return nil, fmt.Errorf("cannot read the value of %s from systemctl show-environment: %w", name, err)
		}
	}
	return variables, nil
}

// unquoteDollar decodes $'…', in which systemctl prints a value that has special characters.
func unquoteDollar(value string) (string, error) {
	rest, isQuoted := strings.CutPrefix(value, "$'")
	if !isQuoted {
		return value, nil
	}
	var decoded []byte
	for rest != "'" {
		r, isRune, tail, err := strconv.UnquoteChar(rest, '\'')
		if err != nil {
			return "", err
		}
		if isRune {
			decoded = append(decoded, string(r)...)
		} else {
			decoded = append(decoded, byte(r))
		}
		rest = tail
	}
	return string(decoded), nil
}
