import { useState } from "preact/hooks";
import { onSubmit } from "../components/inputs";
import { Notice, type Parent } from "../components/layout";
import { capitalize } from "../format";
import { signIn } from "../session";

export function Splash({ title, children }: Parent & { title: string }) {
  return (
    <main class="splash">
      <img src="icon.svg" alt="" width="44" height="44" />
      <h1>{title}</h1>
      {children}
    </main>
  );
}

export function SignIn({ problem }: { problem: string }) {
  const [malformed, setMalformed] = useState(false);
  const submit = onSubmit(({ secret = "" }) => {
    const valid = /^donaapi_\w+$/.test(secret.trim());
    setMalformed(!valid);
    if (valid) signIn(secret.trim());
  });
  const error = malformed ? "Paste one API token. It starts with donaapi_." : problem;
  return (
    <Splash title="Sign in to Dodona">
      <form class="card stack" onSubmit={submit}>
        <label>
          API token
          <input name="secret" type="password" placeholder="donaapi_…" autocomplete="off" required />
        </label>
        {error && <Notice tone="bad">{capitalize(error)}</Notice>}
        <button type="submit" class="primary">
          Sign in
        </button>
        <p class="note">
          An admin can create a token with <code>dona token create NAME --role viewer</code>
        </p>
      </form>
      <p class="note">
        Operators can also run <code>dona ui</code> and open its link.
      </p>
    </Splash>
  );
}
