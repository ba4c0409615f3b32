package poolserve

import (
	"fmt"
	"regexp"
	"strings"
)

// Production is the same pool as a permanent deployment.
type Production struct {
	Pool    string `json:"pool_yaml"`
	Gateway string `json:"gateway_yaml"`
	Script  string `json:"script"` // writes both files and starts the programs
}

const productionScript = `#!/bin/sh
# Sets up this pool with mTLS and a persistent store. Run it once, in an empty directory,
# then move the three background commands to your process supervisor.
set -e
umask 077
if [ -e host ]; then
  echo "this directory is already set up; start the three background commands of $0, or use an empty directory" >&2
  exit 1
fi
%s
cat >pool.yaml <<'EOF'
%sEOF

cat >gateway.yaml <<'EOF'
%sEOF

trap 'kill $gateway $agent $host 2>/dev/null || true; wait' EXIT
trap exit INT TERM
dona-host init host
dona-host --config host/dona.yaml%s & host=$!
export DONA_IDENTITY=host/admin/operator
until dona pool config publish pool.yaml; do kill -0 $host; sleep 1; done

# The agent enrolls the gateway and renews its certificate.
dona svid token create --path prod/worker/gw-1 | awk 'NR == 1 {print $2}' >token
unset DONA_IDENTITY
dona svid agent --path prod/worker/gw-1 --token-file token --out gateway \
  --ca-file host/admin/operator/bundle.pem --socket "$PWD/run/agent.sock" & agent=$!
until [ -f gateway/cert.pem ] && [ -f gateway/key.pem ] && [ -f gateway/bundle.pem ]; do
  kill -0 $agent; sleep 1
done
proxy-gateway -config gateway.yaml -control-plane "${DONA_HOST:-127.0.0.1:7600}"%s & gateway=$!
wait $gateway`

// Production renders the setup. The script reads secrets from its environment.
func (s *Setup) Production() Production {
	var secrets strings.Builder
	for _, v := range s.secrets {
		fmt.Fprintf(&secrets, ": \"${%s:?export it first}\" # %s\n", v.variable, v.description)
	}
	if s.clientPassword != "" {
		secrets.WriteString(`printf %s "${CLIENT_PASSWORD:?export the password for clients first}" >` + passwordFile + "\n")
	}
	return Production{s.pool, s.gateway, fmt.Sprintf(productionScript, secrets.String(), s.pool, s.gateway, shellWords(s.hostArgs...), shellWords(s.gatewayArgs...))}
}

var plainWord = regexp.MustCompile(`^[\w./:-]+$`)

// shellWords quotes words for a POSIX shell and puts a space before each.
func shellWords(words ...string) (line string) {
	for _, word := range words {
		if !plainWord.MatchString(word) {
			word = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
		line += " " + word
	}
	return line
}
