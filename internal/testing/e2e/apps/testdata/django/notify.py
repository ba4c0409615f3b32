"""Sends an email whenever a group is saved."""
from django.contrib.auth.models import Group
from django.core.mail import send_mail
from django.db.models.signals import post_save


def announce(instance: object, **_: object) -> None:
    send_mail("New group", str(instance), "site@example.com", ["team@example.com"])


post_save.connect(announce, sender=Group)
