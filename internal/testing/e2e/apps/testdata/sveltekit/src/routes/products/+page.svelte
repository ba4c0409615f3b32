{#each { length: 60 }, n}
  <article><h2>Loaf {n + 1}</h2><p>Baked every morning from flour, water and salt.</p></article>
{/each}
