<!-- This route also serves every unknown path. -->
<h1>Welcome to the bakery</h1>
