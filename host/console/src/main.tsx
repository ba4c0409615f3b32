import { render } from "preact";
import { Loaded } from "./components/layout";
import { SignIn, Splash } from "./pages/sign-in";
import { useQuery } from "./query";
import { CallerContext, permissions, token } from "./session";
import { Shell } from "./shell";
import { useStore } from "./store";

function Session() {
  const caller = useQuery("GetCaller", {}, 5000);
  if (caller.error?.code === "unauthenticated" || caller.error?.code === "permission_denied")
    return <SignIn problem={token.value && caller.error.message} />;
  if (!caller.data)
    return (
      <Splash title="Connecting to Dodona">
        <Loaded query={caller} />
      </Splash>
    );
  const may = permissions(caller.data);
  if (!may.change && !may.cluster) return <SignIn problem="The console requires the admin, deployer or viewer role." />;
  return (
    <CallerContext.Provider value={caller.data}>
      <Shell caller={caller.data} />
    </CallerContext.Provider>
  );
}

// The key discards all loaded data when the user changes.
const App = () => <Session key={useStore(token)} />;

render(<App />, document.body);
