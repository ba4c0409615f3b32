<?php
// Lets a visitor see which version served a page.
header('X-Version: ' . getenv('VARIANT'));
