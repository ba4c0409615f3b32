import { render } from "preact";
import { useLayoutEffect } from "preact/hooks";
import { Loaded } from "./components/layout";
import { SignIn, Splash } from "./pages/sign-in";
import { useQuery } from "./query";
import { CallerContext, forgetSignIn, keepSignIn, permissions, token } from "./session";
import { Shell } from "./shell";
import { useStore } from "./store";

function Session() {
  const caller = useQuery("GetCaller", {}, 5000);
  const may = permissions(caller.data ?? {});
  const admitted = may.change || may.cluster;
  useLayoutEffect(() => {
    if (caller.error?.code === "unauthenticated") forgetSignIn();
    else if (admitted && !caller.error) keepSignIn();
  }, [caller, admitted]);
  if (caller.error?.code === "unauthenticated" || caller.error?.code === "permission_denied")
    return <SignIn problem={token.value && caller.error.message} />;
  if (!caller.data)
    return (
      <Splash title="Connecting to Dodona">
        <Loaded query={caller} />
      </Splash>
    );
  if (!admitted) return <SignIn problem="The console requires the admin, deployer or viewer role." />;
  return (
    <CallerContext.Provider value={caller.data}>
      <Shell caller={caller.data} />
    </CallerContext.Provider>
  );
}

// The key discards all loaded data when the user changes.
const App = () => <Session key={useStore(token)} />;

render(<App />, document.body);
