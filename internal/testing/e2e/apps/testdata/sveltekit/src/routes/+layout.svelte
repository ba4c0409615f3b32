<script>
  import { onMount } from "svelte";

  let { children } = $props();
  let interactive = $state(false);
  const version = import.meta.env.VITE_VERSION;
  onMount(() => (interactive = true));
</script>

<nav><a href="/">Home</a> <a href="/products">Products</a></nav>
<main>{@render children()}</main>
{#if interactive}<footer>{version}</footer>{/if}
