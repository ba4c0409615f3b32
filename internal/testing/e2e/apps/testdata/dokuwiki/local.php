<?php
$conf['title'] = 'Handbook';
$conf['savedir'] = getenv('DATA') . '/wiki';
$conf['cachedir'] = getenv('HOME') . '/cache';
$conf['datadir'] = getenv('PAGES') ? getenv('HOME') . '/' . getenv('PAGES') : '';
$conf['useacl'] = 1;
$conf['updatecheck'] = 0;
$conf['dnslookups'] = 0;

// The default cookie name depends on the port, so the versions would not share logins.
$conf['securecookie'] = 0;
